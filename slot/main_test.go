package slot

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

func TestMain(m *testing.M) {
	sandbox.MoreParallel()
	os.Exit(sandbox.Run(m))
}

const testLimit = 30 * time.Second

// slotDatabase is a new database with a connection, and the names of a relay.
type slotDatabase struct {
	testing.TB
	cc   *pgx.ConnConfig
	conn *pgx.Conn
	cfg  Config
}

// newSlotDatabase returns a slotDatabase with an outbox table.
func newSlotDatabase(t testing.TB) *slotDatabase {
	t.Helper()
	b := slotDatabaseAt(t, sandbox.Database(t))
	b.table()
	return b
}

func slotDatabaseAt(t testing.TB, url string) *slotDatabase {
	t.Helper()
	cc, err := pgx.ParseConfig(url)
	if err != nil {
		t.Fatal(err)
	}
	name := sandbox.Name(t)
	return &slotDatabase{TB: t, cc: cc, conn: connect(t, cc), cfg: Config{
		Slot: name, Publication: name, Tables: []outbox.Table{{Schema: "public", Name: "outbox"}},
	}}
}

func (b *slotDatabase) table() {
	b.Helper()
	if _, err := outbox.Create(b.ctx(), b.conn, b.cfg.Tables[0], outbox.DDLOptions{}); err != nil {
		b.Fatal(err)
	}
}

func connect(t testing.TB, cc *pgx.ConnConfig) *pgx.Conn {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testLimit)
	defer cancel()
	conn, err := pgx.ConnectConfig(ctx, cc)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { closeConn(context.WithoutCancel(t.Context()), conn) })
	return conn
}

func (b *slotDatabase) ctx() context.Context {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(b.Context()), testLimit) // works in a cleanup, too
	b.Cleanup(cancel)
	return ctx
}

func (b *slotDatabase) exec(statements ...string) {
	b.Helper()
	for _, sql := range statements {
		if _, err := b.conn.Exec(b.ctx(), sql); err != nil {
			b.Fatalf("%s: %v", sql, err)
		}
	}
}

func (b *slotDatabase) insert(n int) (ids []string) {
	b.Helper()
	rows, err := b.conn.Query(b.ctx(), `INSERT INTO `+b.cfg.Tables[0].SQL()+` (id, topic, payload)
		SELECT gen_random_uuid(), 't.x', '{}' FROM generate_series(1, $1::int) RETURNING id::text`, n)
	if err != nil {
		b.Fatal(err)
	}
	if ids, err = pgx.CollectRows(rows, pgx.RowTo[string]); err != nil {
		b.Fatal(err)
	}
	return ids
}

func (b *slotDatabase) create() Created {
	b.Helper()
	created, err := Create(b.ctx(), b.cc, b.cfg, CreateOptions{})
	if err != nil {
		b.Fatal(err)
	}
	return created
}

func (b *slotDatabase) inspect() State {
	b.Helper()
	state, err := Inspect(b.ctx(), b.conn, b.cfg)
	if err != nil {
		b.Fatal(err)
	}
	return state
}

// codes returns the sorted codes of warnings and failures, with "!" before those of failures.
func codes(l finding.List) (codes []string) {
	for _, f := range l.From(finding.Warn) {
		code := string(f.Code)
		if f.Level == finding.Fail {
			code = "!" + code
		}
		codes = append(codes, code)
	}
	slices.Sort(codes)
	return codes
}

// findings returns the codes of the present findings.
func (b *slotDatabase) findings() []string {
	b.Helper()
	found := b.inspect().Findings(b.cfg)
	for _, f := range found.From(finding.Warn) {
		b.Logf("%s: %s  -> %s", f.Code, f.Text, f.Fix)
	}
	return codes(found)
}

// wantFindings expects exactly these codes, in any order. "!" marks a failure; a code without it is a warning.
func (b *slotDatabase) wantFindings(want ...string) {
	b.Helper()
	slices.Sort(want)
	got := b.findings()
	if younger := string(finding.PublicationMaybeYounger); !slices.Contains(want, younger) {
		// A slot that another test makes at the same moment keeps the catalog_xmin of this one low.
		got = slices.DeleteFunc(got, func(code string) bool { return code == younger })
	}
	if !slices.Equal(got, want) {
		b.Errorf("findings = %q, want %q", got, want)
	}
}

// wantFix checks whether an error is permanent, and what its fix says.
func wantFix(t testing.TB, err error, permanent bool, says string) {
	t.Helper()
	if fix := Explain(err).Fix; err == nil || Permanent(err) != permanent || !strings.Contains(fix, says) {
		t.Errorf("error = %v, permanent: %t, fix = %q; want permanent: %t, fix %q", err, Permanent(err), fix, permanent, says)
	}
}

// through returns the ids that the slot would deliver, in their order.
func (b *slotDatabase) through() (ids []string) {
	b.Helper()
	rows, err := b.conn.Query(b.ctx(), `SELECT data FROM pg_logical_slot_peek_binary_changes($1::name, NULL, NULL,
		'proto_version', '1', 'publication_names', quote_ident($2))`, b.cfg.Slot, b.cfg.Publication)
	if err != nil {
		b.Fatal(err)
	}
	messages, err := pgx.CollectRows(rows, pgx.RowTo[[]byte])
	if err != nil {
		b.Fatal(err)
	}
	for _, m := range messages {
		msg, err := pglogrepl.Parse(m)
		if err != nil {
			b.Fatal(err)
		}
		if insert, ok := msg.(*pglogrepl.InsertMessage); ok {
			ids = append(ids, string(insert.Tuple.Columns[0].Data))
		}
	}
	return ids
}

func (b *slotDatabase) count(sql string, args ...any) (n int) {
	b.Helper()
	if err := b.conn.QueryRow(b.ctx(), sql, args...).Scan(&n); err != nil {
		b.Fatal(err)
	}
	return n
}

// awaitNoWalsender waits for the walsenders of closed connections to exit.
func (b *slotDatabase) awaitNoWalsender() {
	b.Helper()
	sandbox.WaitFor(b, testLimit, "the end of the walsender", func() (bool, error) {
		return b.count(`SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'walsender' AND datname = current_database()`) == 0, nil
	})
}

func (b *slotDatabase) wantNothingLeft() {
	b.Helper()
	if n := b.count(`SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1`, b.cfg.Slot); n != 0 {
		b.Errorf("a slot is left")
	}
	if n := b.count(`SELECT count(*) FROM pg_publication WHERE pubname = $1`, b.cfg.Publication); n != 0 {
		b.Errorf("a publication is left")
	}
}
