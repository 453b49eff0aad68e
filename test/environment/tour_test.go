package environment

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// tour takes an outbox through its life with every command, on a server or behind a proxy that is out of the ordinary.
type tour struct {
	*harness.World
	t        *testing.T
	database string // the URL under test
	// noReplication means that this URL refuses replication connections. Commands that need one must name the pooler, and are
	// repeated with the direct URL.
	noReplication bool
	pgBouncer     bool                 // no version of it takes the startup parameters of a relay's session
	after         func(command string) // looks at the servers
	visited       []string
}

func newTour(t *testing.T) *tour {
	t.Helper()
	w := harness.New(t, harness.Config{DDL: []string{inbox.DDL()}, NoSlot: true, Stream: harness.Window100ms})
	return &tour{World: w, t: t}
}

// trap returns the body of a function that fails. The test fails if the server logs that, since relay passes over some errors.
func (tr *tour) trap(text, sqlstate string) string {
	text += " in " + tr.Slot // other tests share the server
	server := sandbox.PG(tr.t)
	tr.t.Cleanup(func() {
		log, err := server.Log()
		if _, after, found := strings.Cut(log, "ERROR:  "+text); found || err != nil {
			tr.t.Errorf("the server has logged %s%.1000s (%v)", text, after, err)
		}
	})
	return `LANGUAGE plpgsql AS $$BEGIN RAISE '` + text + `' USING ERRCODE = '` + sqlstate + `'; END$$`
}

func (tr *tour) run(database, line string) (code int, output string) {
	var out, errs bytes.Buffer
	code = app.Run(tr.Context(), append([]string{"relay"}, strings.Fields(line)...), &out, &errs, []string{
		"DATABASE_URL=" + database, "RELAY_INBOX_URL=" + database, "RELAY_CONSUMER=shipping", "NATS_URL=" + tr.NC.ConnectedUrl(),
		"RELAY_SLOT=" + tr.Slot, "RELAY_PUBLICATION=" + tr.Publication, "RELAY_STREAM=" + tr.StreamName,
		"RELAY_SUBJECT=" + tr.Subject("{topic}"), "RELAY_HEADER=At={created_at}",
	})
	return code, out.String() + errs.String()
}

func (tr *tour) expect(database, line string, code int, text string) {
	tr.t.Helper()
	if got, output := tr.run(database, line); got != code || !strings.Contains(output, text) {
		tr.t.Fatalf("relay %s: exit %d, want %d and %q:\n%s", line, got, code, text, output)
	}
	tr.visit(line)
}

func (tr *tour) visit(line string) {
	tr.t.Helper()
	tr.visited = append(tr.visited, line)
	if tr.after != nil {
		tr.after(line)
	}
}

func (tr *tour) do(line string, code int, text string) {
	tr.t.Helper()
	tr.expect(tr.database, line, code, text)
}

// replicate is do for a command that needs a replication connection.
func (tr *tour) replicate(line string) {
	tr.t.Helper()
	database := tr.database
	if tr.noReplication {
		tr.do(line, 1, "pooler")
		database = tr.Database
	}
	tr.expect(database, line, 0, "")
}

func (tr *tour) startRelay() *harness.Relay {
	tr.t.Helper()
	database := tr.database
	if tr.pgBouncer {
		tr.do("run --listen=", 1, "pooler")
		database = tr.Database
	}
	tr.visited = append(tr.visited, "run")
	return tr.Start("--audit-every=1s", "--database-url="+database)
}

func (tr *tour) await(what, condition string) {
	tr.t.Helper()
	sandbox.WaitFor(tr.t, harness.Limit, what, func() (yes bool, err error) {
		err = tr.Conn.QueryRow(tr.t.Context(), "SELECT "+condition).Scan(&yes)
		return yes, err
	})
}

func (tr *tour) must(err error) {
	tr.t.Helper()
	if err != nil {
		tr.t.Fatal(err)
	}
}

func (tr *tour) take() {
	tr.setUp()
	relay := tr.startRelay()
	tr.deliver()
	tr.consume()
	harness.Stopped(tr.t, relay)
	tr.loseSlot()
	relay = tr.startRelay()
	tr.prune()
	harness.Stopped(tr.t, relay)
	tr.tearDown()

	_, help := tr.run("", "help")
	offline := regexp.MustCompile(`^(explain|outbox ddl|completion|version)`)
	for _, listed := range regexp.MustCompile(`(?m)^  ([a-z]+(?: [a-z]+)?)  `).FindAllStringSubmatch(help, -1) {
		command := listed[1]
		if !offline.MatchString(command) && !slices.ContainsFunc(tr.visited, func(line string) bool { return strings.HasPrefix(line, command) }) {
			tr.t.Errorf("the tour lacks relay %s", command)
		}
	}
}

// fixture.InsertOld commits events into the outbox's one old partition.
func (tr *tour) insertOld(first, last int) {
	tr.Exec(`INSERT INTO outbox (id, topic, payload, created_at)
		SELECT `+fixture.IDSQL+`, 'order.created', '{}', '2020-01-02 03:04:05+00' FROM generate_series($1::int, $2::int) i`, first, last)
}

func (tr *tour) setUp() {
	tr.do("outbox create --partition-by=day --message-bytes=1MiB", 0, "partitions made")
	tr.Exec(`CREATE TABLE outbox_p20200102 PARTITION OF outbox FOR VALUES FROM ('2020-01-02 00:00+00') TO ('2020-01-03 00:00+00')`)
	fixture.Insert(tr.World, 99, 99) // before the slot
	tr.do("stream create --duplicate-window=100ms", 0, "")
	tr.replicate("slot create")
	tr.do("setup", 0, "")
	tr.do("slot list", 0, tr.Slot)
}

func (tr *tour) deliver() {
	tr.insertOld(1, 3)
	tr.WaitConfirmed()
	tr.await("the leader writes receipts", `EXISTS (SELECT FROM relay_state.ledger)`)
	sandbox.WaitFor(tr.t, harness.Limit, "the audit has verified the rows", func() (bool, error) {
		_, status := tr.run(tr.database, "status --relay= --json")
		return regexp.MustCompile(`"verified_at": *"`).MatchString(status), nil
	})
	tr.do("status --relay=", 0, "")
	if tr.noReplication {
		tr.do("doctor", 3, "a pooler")
	} else {
		tr.do("doctor", 0, "")
	}
	tr.do("stream accept", 0, "")
	tr.do("tail --no-follow", 0, fixture.EventID(3))
	tr.do("accept --yes", 0, "")
	tr.do("verify", 0, "")

	tr.must(tr.Stream().DeleteMsg(tr.t.Context(), 2))
	tr.do("verify", 3, "missing")
	tr.do("repair --yes --only=created_at<now()", 0, "")
	tr.ExpectIDs([]string{fixture.EventID(1), fixture.EventID(3), fixture.EventID(2)})
	tr.do("trace --relay= "+fixture.EventID(2), 0, "")
	for _, m := range tr.Messages() {
		if at := m.Header["At"][0]; at != "2020-01-02 03:04:05+00" {
			tr.t.Errorf("event %s has the time %s", m.ID, at)
		}
	}
}

func (tr *tour) consume() {
	_, err := tr.Stream().CreateConsumer(tr.t.Context(), jetstream.ConsumerConfig{Durable: "shipping"})
	tr.must(err)
	tr.Exec(`INSERT INTO inbox_dead (consumer, event_id, stream, stream_sequence, subject, headers, payload, reason, attempts)
		VALUES ('shipping', $1, $2, 1, 'order.created', '{}', '', 'no address', 1)`, fixture.EventID(1), tr.StreamName)
	for range 2 { // the second would meet the prepared statements of the first
		tr.do("inbox dead", 0, "no address")
		tr.do("inbox retry --all", 0, "")
		tr.do("verify --effects", 0, "")
		tr.do("inbox redeliver", 0, "")
	}
	tr.watch()
	tr.do("inbox discard --event="+fixture.EventID(1), 0, "")
}

func (tr *tour) watch() {
	watcher := tr.StartCommand("inbox", "watch", "--listen=", "--inbox-url="+tr.database)
	watcher.WaitLog("checked: no effect is lost")
	if code := watcher.Terminate(); code != 0 {
		tr.t.Errorf("the watcher exits with %d", code)
	}
	tr.visit("inbox watch")
}

func (tr *tour) loseSlot() {
	tr.insertOld(4, 5)
	tr.do("slot drop", 1, "2 events")
	tr.Exec(`SELECT pg_drop_replication_slot($1)`, tr.Slot)
	tr.replicate("repair --yes")
	tr.ExpectIDs([]string{fixture.EventID(1), fixture.EventID(3), fixture.EventID(2), fixture.EventID(4), fixture.EventID(5)})
}

func (tr *tour) prune() {
	tr.WaitConfirmed()
	tr.do("outbox prune --older-than=24h", 0, "outbox_p20200102")
	tr.await("the partition is gone", `to_regclass('outbox_p20200102') IS NULL`)
}

func (tr *tour) tearDown() {
	tr.do("outbox create --table=second", 0, "")
	tr.do("slot create --table=outbox --table=second", 0, "second")
	tr.do("slot release --relation=second", 0, "")
	tr.replicate("setup --reset --yes")
	tr.do("slot drop", 0, "")

	tr.Exec(`SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, tr.Slot)
	fixture.Insert(tr.World, 6, 6)
	tr.do("slot drop", 1, "1 events") // it counts them in a temporary copy of such a slot
	tr.do("slot drop --force --drop-publication", 0, "")
}

// usePgBouncer lets the tour reach a URL through a PgBouncer with some settings.
func (tr *tour) usePgBouncer(direct string, settings ...string) {
	tr.t.Helper()
	tr.database = sandbox.Pooled(tr.t, direct, settings...)
	config, err := pgconn.ParseConfig(tr.database)
	tr.must(err)
	_, err = slot.IdentifySystem(tr.t.Context(), config) // PgBouncer forwards replication from version 1.23 on
	tr.pgBouncer = true
	tr.noReplication = err != nil
}
