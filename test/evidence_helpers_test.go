package test

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// scene is a world with at most one relay, for tests of what verify, repair and prune conclude.
type scene struct {
	*harness.World
	t         *testing.T
	relay     *harness.Relay
	written   int    // events so far, numbered from 1
	createdAt string // SQL, for the next events
}

func newScene(t *testing.T, cfg harness.Config) *scene {
	t.Helper()
	limits := cfg.Stream
	cfg.Stream = func(c *jetstream.StreamConfig) {
		window100ms(c)
		c.Discard = jetstream.DiscardOld
		if limits != nil {
			limits(c)
		}
	}
	return sceneOf(t, harness.New(t, cfg))
}

func sceneOf(t *testing.T, w *harness.World) *scene {
	return &scene{World: w, t: t, createdAt: "now()"}
}

// zonelessScene has UTC in a created_at without a time zone, a database in another zone, and no slot yet.
func zonelessScene(t *testing.T, zone string) *scene {
	t.Helper()
	s := newScene(t, harness.Config{NoSlot: true, DDL: []string{
		`CREATE TABLE outbox (id uuid PRIMARY KEY, topic text NOT NULL, payload jsonb NOT NULL, created_at timestamp(3) NOT NULL)`,
	}})
	s.Exec(fmt.Sprintf(`ALTER DATABASE %q SET timezone = '%s'; SET timezone = 'UTC'`, s.Conn.Config().Database, zone))
	return s
}

func limitMessages(n int64) func(*jetstream.StreamConfig) {
	return func(c *jetstream.StreamConfig) { c.MaxMsgs = n }
}

func limitAge(c *jetstream.StreamConfig)       { c.MaxAge = 300 * time.Millisecond }
func limitBySubject(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = 1 }
func asWorkQueue(c *jetstream.StreamConfig)    { c.Retention = jetstream.WorkQueuePolicy }
func asInterest(c *jetstream.StreamConfig)     { c.Retention = jetstream.InterestPolicy }

func (s *scene) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *scene) text(sql string, args ...any) (text string) {
	s.t.Helper()
	s.must(s.Conn.QueryRow(s.t.Context(), "SELECT ("+sql+")::text", args...).Scan(&text))
	return text
}

func (s *scene) await(sql string, args ...any) {
	s.t.Helper()
	sandbox.WaitFor(s.t, harness.Limit, sql, func() (bool, error) { return s.text(sql, args...) == "true", nil })
}

func (s *scene) writeTo(table, topic string, n int) {
	s.t.Helper()
	s.Exec(`INSERT INTO `+table+` (id, topic, payload, created_at) SELECT `+idSQL+`, $3, to_jsonb(i), `+s.createdAt+
		` FROM generate_series($1::int, $2::int) i`, s.written+1, s.written+n, topic)
	s.written += n
}

func (s *scene) write(n int) { s.writeTo("outbox", "a", n) }

// run starts a relay unless one runs, and waits until it has caught up.
func (s *scene) run(flags ...string) {
	s.t.Helper()
	if s.relay == nil {
		s.relay = s.Start(flags...)
		s.awaitActive()
	}
	s.WaitConfirmed()
}

// deliver writes n events, and returns once they are stored, confirmed and, if there is a ledger, recorded.
func (s *scene) deliver(n int, flags ...string) {
	s.t.Helper()
	s.deliverUnrecorded(n, flags...)
	s.WaitRecorded()
}

// deliverUnrecorded is deliver for a relay that cannot write the ledger, or whose stream ends with another publisher's
// message, which gets no receipt.
func (s *scene) deliverUnrecorded(n int, flags ...string) {
	s.t.Helper()
	s.write(n)
	s.run(flags...)
}

// awaitNoRowPending waits until the slot's catalog_xmin has passed all rows of the outbox. Until then, a comparison
// that does not wait takes a row without evidence for pending whenever the slot is behind, by however little WAL.
// advance must move the slot to the end of the WAL. The scene needs its own server: other tests hold catalog_xmin back.
func (s *scene) awaitNoRowPending(advance func()) {
	s.t.Helper()
	const passed = `SELECT age(catalog_xmin) < (SELECT min(age(xmin)) FROM outbox) FROM pg_replication_slots WHERE slot_name = $1`
	sandbox.WaitFor(s.t, harness.Limit, "no row can be pending", func() (bool, error) {
		s.Exec(`CHECKPOINT`) // logs the running transactions, without which catalog_xmin cannot move
		advance()
		return s.text(passed, s.Slot) == "true", nil
	})
}

func (s *scene) awaitActive() {
	s.t.Helper()
	s.await(`EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1 AND active)`, s.Slot)
}

// stop returns once the slot is free, even if the relay has crashed or has ended by itself.
func (s *scene) stop() {
	s.t.Helper()
	if s.relay != nil && s.relay.Running() {
		s.relay.Stop()
	}
	s.relay = nil
	s.WaitSlotFree()
}

// loseSlot drops the slot with n events pending.
func (s *scene) loseSlot(n int) {
	s.stop()
	s.write(n)
	s.Exec(`SELECT pg_drop_replication_slot($1)`, s.Slot)
}

func (s *scene) createSlotBySQL() {
	s.Exec(`SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, s.Slot)
}

func (s *scene) alterPublication(verb string) {
	s.Exec(`ALTER PUBLICATION ` + s.Publication + ` ` + verb + ` TABLE outbox`)
}

// writeUnpublished writes n events in a transaction that has the table out of the publication.
func (s *scene) writeUnpublished(n int) {
	s.Exec(`BEGIN`)
	s.alterPublication("DROP")
	s.write(n)
	s.alterPublication("ADD")
	s.Exec(`COMMIT`)
}

// dumpComment returns the statement that restores the publication's present comment.
func (s *scene) dumpComment() string {
	return s.text(`SELECT format('COMMENT ON PUBLICATION %I IS %L;', pubname, obj_description(oid, 'pg_publication')) FROM pg_publication`)
}

// dumpRows returns the statements that restore the present rows of a table.
func (s *scene) dumpRows(table string) string {
	rows := s.text(`SELECT quote_nullable(array_agg(t)) FROM ` + table + ` t`)
	return fmt.Sprintf(`DELETE FROM %[1]s; INSERT INTO %[1]s SELECT * FROM unnest(%[2]s::%[1]s[]);`, table, rows)
}

// dumpState returns the statements that restore all of relay's present state.
func (s *scene) dumpState() string {
	if s.text(`to_regnamespace('relay_state') IS NULL`) == "true" {
		return s.dumpComment()
	}
	return s.dumpComment() + s.dumpRows("relay_state.slots") + s.dumpRows("relay_state.ledger") +
		`SELECT setval(pg_get_serial_sequence('relay_state.ledger', 'id'), max(id)) FROM relay_state.ledger;`
}

// awaitAge waits until all that was written by now is older than age.
func (s *scene) awaitAge(age time.Duration) {
	s.await(`clock_timestamp() > $1::text::timestamptz`, s.text(`now() + $1::interval`, age))
}

// consume creates a consumer, and acknowledges messages until the stream holds only left of them.
func (s *scene) consume(left int) {
	s.t.Helper()
	consumer, err := s.Stream().CreateConsumer(s.t.Context(), jetstream.ConsumerConfig{Durable: "worker"})
	s.must(err)
	if s.Count() == left {
		return
	}
	consuming, err := consumer.Consume(func(m jetstream.Msg) { _ = m.Ack() }) // the count shows a lost ack
	s.must(err)
	defer func() {
		closed := consuming.Closed()
		consuming.Stop()
		<-closed
	}()
	s.awaitCount(left)
}

func (s *scene) awaitCount(n int) {
	s.t.Helper()
	sandbox.WaitFor(s.t, harness.Limit, "the stream removes messages", func() (bool, error) { return s.Count() == n, nil })
}

// reply is a part of a command's JSON.
type reply map[string]any

// expect runs a command with --json, and checks its exit code and the given keys.
func (s *scene) expect(code int, want reply, command ...string) {
	s.t.Helper()
	gotCode, stdout, stderr := s.Do(slices.Concat(command, []string{"--json"})...)
	var got reply
	ok := gotCode == code && (want == nil || json.Unmarshal([]byte(stdout), &got) == nil)
	for key, value := range want {
		ok = ok && fmt.Sprint(got[key]) == fmt.Sprint(value)
	}
	if !ok {
		s.t.Fatalf("relay %v: exit %d, want %d and %v\n%.2000s%s", command, gotCode, code, want, stdout, stderr)
	}
}

// pruneAll returns the command that prunes at the least age, once all rows have it.
func (s *scene) pruneAll(flags ...string) []string {
	s.awaitAge(110 * time.Millisecond)
	return append([]string{"outbox", "prune", "--older-than=100ms"}, flags...)
}

// pruneKeeps checks that the events from first to last survive a prune, whether it works or refuses.
func (s *scene) pruneKeeps(first, last int, flags ...string) {
	s.t.Helper()
	_, stdout, stderr := s.Do(s.pruneAll(flags...)...)
	got := s.text(`SELECT count(*) FROM outbox WHERE id BETWEEN $1 AND $2`, eventID(first), eventID(last))
	if got != fmt.Sprint(last-first+1) {
		s.t.Fatalf("prune left %s of the undelivered events %d to %d\n%s%s", got, first, last, stdout, stderr)
	}
}

// repairs checks by the stream's last sequence that a repair sends n events, and a second one none.
func (s *scene) repairs(n uint64, flags ...string) {
	s.t.Helper()
	want := s.lastSequence() + n
	for _, sent := range []uint64{n, 0} {
		s.expect(0, reply{"sent": sent}, append([]string{"repair", "--yes"}, flags...)...)
		if got := s.lastSequence(); got != want {
			s.t.Fatalf("the stream's last sequence is %d, want %d", got, want)
		}
	}
}

func (s *scene) lastSequence() uint64 { return s.Stream().CachedInfo().State.LastSeq }

// recovers checks that the events from first on are kept, reported, repaired, and only then pruned.
func (s *scene) recovers(first int) {
	s.t.Helper()
	lost := s.written - first + 1
	s.run()
	s.pruneKeeps(first, s.written)
	s.expect(3, reply{"missing": lost, "earlier": 0}, "verify")
	s.repairs(uint64(lost))
	s.ExpectIDs(eventIDs(1, s.written))
	s.expect(0, reply{"rows_missing": 0}, s.pruneAll()...)
	expectKept(s.t, s.World)
	s.expect(0, nil, "verify")
}

func whereEvent(operator string, i int) string {
	return fmt.Sprintf("id %s '%s'", operator, eventID(i))
}

// eachForgetfulStream runs a test for each way in which a stream removes messages by itself, after five deliveries.
func eachForgetfulStream(t *testing.T, test func(*scene)) {
	t.Helper()
	for name, c := range map[string]struct {
		stream func(*jetstream.StreamConfig)
		left   int
	}{
		"max_age":              {limitAge, 0},
		"max_msgs":             {limitMessages(3), 3},
		"max_msgs_per_subject": {limitBySubject, 1},
		"work queue":           {asWorkQueue, 0},
		"interest":             {asInterest, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, harness.Config{Stream: c.stream})
			s.consume(0) // an interest stream stores only what a consumer waits for
			s.deliver(5)
			s.consume(c.left)
			test(s)
		})
	}
}

// expireAll gives the stream a max_age that removes every message, which then explains any absence.
func (s *scene) expireAll() {
	s.t.Helper()
	cfg := s.Stream().CachedInfo().Config
	limitAge(&cfg)
	_, err := s.JS.UpdateStream(s.t.Context(), cfg)
	s.must(err)
	s.awaitCount(0)
}

// reconnect makes PostgreSQL report what the test's own session has read, which an idle session can put off for seconds.
func (s *scene) reconnect() {
	s.t.Helper()
	s.must(s.Conn.Close(s.t.Context()))
	s.Conn = connect(s.t, s.World)
}
