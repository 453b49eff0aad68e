package retention_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/retention"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/harness"
)

const (
	columns = ` (id uuid, topic text, payload jsonb, created_at timestamptz)`
	byTime  = ` PARTITION BY RANGE (created_at)`

	// These are values of created_at. A pass deletes what is older than a day.
	old   = `'2020-06-01 +00'`
	young = `now() - interval '23 h'`

	// mark begins the comment of a partition that a pass removes. It is stored, so it must not change.
	mark = "relay: detached from the outbox, to be dropped"
)

// scene is a world in which no relay runs, except during deliver.
type scene struct {
	*harness.World
	t      *testing.T
	config retention.Config
	tracer *interferer
	role   string // as which a pass connects; "" is the superuser
}

// newScene has a slot for some tables of the schema public, which ddl creates. The stream keeps its messages.
func newScene(t *testing.T, ddl string, tables ...string) *scene {
	t.Helper()
	return newSceneWith(t, nil, ddl, tables...)
}

func newSceneWith(t *testing.T, limits func(*jetstream.StreamConfig), ddl string, tables ...string) *scene {
	t.Helper()
	cfg := harness.Config{DDL: []string{ddl}, Table: "public." + tables[0], Stream: limits}
	for _, name := range tables[1:] {
		cfg.Flags = append(cfg.Flags, "--table=public."+name)
	}
	s := &scene{World: harness.New(t, cfg), t: t, tracer: &interferer{}}
	subject, err := outbox.ParseTemplate(s.Subject("{topic}"))
	s.must(err)
	s.config = retention.Config{
		Slot:      slot.Config{Slot: s.Slot, Publication: s.Publication, Layout: outbox.Layout{Subject: subject}},
		OlderThan: 24 * time.Hour, NATS: s.NC, Stream: s.StreamName,
	}
	for _, name := range tables {
		s.config.Slot.Tables = append(s.config.Slot.Tables, outbox.Table{Schema: "public", Name: name})
	}
	return s
}

// indexes lets a pass read a table in slices.
func indexes(table string) string {
	return fmt.Sprintf(`CREATE INDEX ON %[1]s (id); CREATE INDEX ON %[1]s (created_at);`, table)
}

// eachWayToRead runs a test for both ways in which a pass reads rows. The test adds the result of index to its DDL.
func eachWayToRead(t *testing.T, test func(t *testing.T, index func(table string) string)) {
	t.Helper()
	for name, index := range map[string]func(string) string{
		"in slices": indexes,
		"at once":   func(string) string { return "" },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "in slices")
			test(t, index)
		})
	}
}

// partitionOf creates the partition of a year.
func partitionOf(parent, name string, year int) string {
	const ddl = `CREATE TABLE %s PARTITION OF %s FOR VALUES FROM ('%d-01-01 +00') TO ('%d-01-01 +00');`
	return fmt.Sprintf(ddl, name, parent, year, year+1)
}

func comment(table, text string) string { return `COMMENT ON TABLE ` + table + ` IS '` + text + `';` }

func eventID(n int) string { return fmt.Sprintf("00000000-0000-7000-8000-%012d", n) }

// insert returns the statement that writes event n. Its payload is its number.
func insert(table string, n int, createdAt string) string {
	const statement = `INSERT INTO %s (id, topic, payload, created_at) VALUES ('%s', 'a', '%d', %s);`
	return fmt.Sprintf(statement, table, eventID(n), n, createdAt)
}

func (s *scene) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *scene) text(sql string, args ...any) (text string) {
	s.t.Helper()
	s.must(s.Conn.QueryRow(s.t.Context(), "SELECT coalesce(("+sql+")::text, '')", args...).Scan(&text))
	return text
}

func (s *scene) ledger() ledger.Ledger { return ledger.Ledger{Conn: s.Conn, Slot: s.Slot} }

// deliver runs statements in one transaction, and a relay until their events are stored and recorded.
func (s *scene) deliver(sql string) {
	s.t.Helper()
	s.Exec(sql)
	relay := s.Start("--audit-every=0")
	s.WaitConfirmed()
	s.WaitRecorded()
	relay.Stop()
}

// connect opens a further connection, as a role unless that is "".
func (s *scene) connect(role string, tracer pgx.QueryTracer) *pgx.Conn {
	s.t.Helper()
	config, err := pgx.ParseConfig(s.Database)
	s.must(err)
	config.Tracer = tracer
	if role != "" {
		config.User = role
		config.Password = "secret"
	}
	conn, err := pgx.ConnectConfig(s.t.Context(), config)
	s.must(err)
	s.t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

// pass makes one pass on a new connection. Since no relay runs, rows may be pending, which is no error here.
func (s *scene) pass() (retention.Result, error) {
	s.t.Helper()
	result, err := retention.Prune(s.Context(), s.connect(s.role, s.tracer), s.config)
	if errors.Is(err, retention.ErrNotConfirmed) {
		err = nil
	}
	if s.tracer.act != nil {
		s.t.Errorf("the pass has sent no statement with %q, and ended with %v", s.tracer.statement, err)
	}
	return result, err
}

// prune is a pass that must succeed.
func (s *scene) prune() retention.Result {
	s.t.Helper()
	result, err := s.pass()
	if err != nil {
		s.t.Errorf("the pass has failed: %v", err)
	}
	return result
}

// before calls act just before the next pass first sends a statement that contains a text.
func (s *scene) before(statement string, act func()) {
	s.tracer.statement = statement
	s.tracer.act = act
}

// interferer is a tracer that acts once, between two statements of a pass.
type interferer struct {
	statement string
	act       func() // nil once it has acted
}

func (i *interferer) sees(sql string) {
	if i.act != nil && strings.Contains(sql, i.statement) {
		i.act()
		i.act = nil
	}
}

func (i *interferer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, d pgx.TraceQueryStartData) context.Context {
	i.sees(d.SQL)
	return ctx
}

func (i *interferer) TraceBatchStart(ctx context.Context, _ *pgx.Conn, d pgx.TraceBatchStartData) context.Context {
	for _, q := range d.Batch.QueuedQueries {
		i.sees(q.SQL)
	}
	return ctx
}

func (*interferer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData)     {}
func (*interferer) TraceBatchQuery(context.Context, *pgx.Conn, pgx.TraceBatchQueryData) {}
func (*interferer) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData)     {}

func (s *scene) exists(table string) bool {
	s.t.Helper()
	return s.text(`to_regclass($1) IS NOT NULL`, table) == "true"
}

// expectRows checks that a table exists, and has exactly the rows with these payloads, which must ascend.
func (s *scene) expectRows(table string, want ...int) {
	s.t.Helper()
	if !s.exists(table) {
		s.t.Errorf("table %s is gone, want the rows %v", table, want)
		return
	}
	rows, _ := s.Conn.Query(s.t.Context(), `SELECT payload::int FROM `+table+` ORDER BY 1`)
	got, err := pgx.CollectRows(rows, pgx.RowTo[int])
	s.must(err)
	if !slices.Equal(got, want) {
		s.t.Errorf("table %s has the rows %v, want %v", table, got, want)
	}
}

// expectPartition checks that a table is "attached", "half detached", "detached" or "gone". The first three are
// followed by ", marked" if the table has a comment.
func (s *scene) expectPartition(table, want string) {
	s.t.Helper()
	got := s.text(`SELECT CASE WHEN c IS NULL THEN 'gone' WHEN inhdetachpending THEN 'half detached'
			WHEN inhrelid IS NULL THEN 'detached' ELSE 'attached' END
		|| CASE WHEN obj_description(c, 'pg_class') IS NULL THEN '' ELSE ', marked' END
		FROM to_regclass($1) c LEFT JOIN pg_inherits ON inhrelid = c`, table)
	if got != want {
		s.t.Errorf("partition %s is %s, want it %s", table, got, want)
	}
}

// halfDetach interrupts a concurrent detach while it waits for a reader.
func (s *scene) halfDetach(parent, partition string) {
	s.t.Helper()
	reader := s.begin(`SELECT FROM ` + parent)
	s.Exec(`SET lock_timeout = '50ms'`)
	const pending = `SELECT inhdetachpending FROM pg_inherits WHERE inhrelid = $1::text::regclass`
	sandbox.WaitFor(s.t, harness.Limit, "the partition is half detached", func() (bool, error) {
		_, err := s.Conn.Exec(s.t.Context(), `ALTER TABLE `+parent+` DETACH PARTITION `+partition+` CONCURRENTLY`)
		return s.text(pending, partition) == "true", err
	})
	s.Exec(`RESET lock_timeout`)
	s.must(reader.Rollback(s.t.Context()))
}

// begin runs statements in a transaction that stays open.
func (s *scene) begin(sql string) pgx.Tx {
	s.t.Helper()
	tx, err := s.connect("", nil).Begin(s.t.Context())
	s.must(err)
	_, err = tx.Exec(s.t.Context(), sql)
	s.must(err)
	return tx
}

// pruneBeside makes a pass while a transaction that has run sql is open. That commits once the pass waits for a lock.
// The server itself watches for this moment, because a drop beside a default partition waits only briefly.
func (s *scene) pruneBeside(sql string) {
	s.t.Helper()
	conn := s.connect("", nil)
	pid := conn.PgConn().PID()
	writer := s.begin(sql)
	committed := make(chan error, 1)
	go func() {
		_, err := writer.Exec(s.t.Context(), fmt.Sprintf(`DO $$ BEGIN
			FOR i IN 1..20000 LOOP
				IF pg_backend_pid() = ANY (pg_blocking_pids(%d)) THEN RETURN; END IF;
				PERFORM pg_sleep(0.003);
			END LOOP;
			RAISE 'the pass has not waited for this transaction';
		END $$; COMMIT`, pid))
		committed <- err
	}()
	patient := s.config
	patient.Wait = harness.Limit
	_, err := retention.Prune(s.Context(), conn, patient)
	s.must(<-committed)
	if err != nil { // on a stalled machine, a deletion gives up on its lock
		s.t.Logf("the pass has failed: %v", err)
	}
}

// asOwner makes the passes connect as a new role that is no superuser, and gives it some tables and relay's state.
func (s *scene) asOwner(tables ...string) {
	s.t.Helper()
	s.role = sandbox.Name(s.t)
	s.Exec(`CREATE ROLE ` + s.role + ` LOGIN REPLICATION PASSWORD 'secret' IN ROLE pg_read_all_stats`)
	s.t.Cleanup(func() { // the server is shared
		_, err := s.Conn.Exec(context.Background(), `DROP OWNED BY `+s.role+` CASCADE; DROP ROLE `+s.role)
		s.must(err)
	})
	s.Exec(`GRANT USAGE ON SCHEMA relay_state TO ` + s.role)
	s.Exec(`GRANT ALL ON ALL TABLES IN SCHEMA relay_state TO ` + s.role)
	for _, table := range tables {
		s.Exec(`ALTER TABLE ` + table + ` OWNER TO ` + s.role)
	}
}
