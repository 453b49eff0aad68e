package balance_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/evidence/audit"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/harness"
)

// scene is a world with numbered events, whose repairs run in the test's process.
type scene struct {
	*harness.World
	t *testing.T
}

// The created_at of an event inside the short path's lookback, and before it.
const (
	recent    = "now()"
	backdated = "now() - interval '3 h'"
)

// earlierEvent is in the outbox before the slot is created. No repair may send it unasked.
const earlierEvent = 100

const indexedOutbox = `CREATE TABLE outbox (id uuid PRIMARY KEY, topic text, payload jsonb, created_at timestamptz)
	WITH (autovacuum_enabled = false); CREATE INDEX ON outbox (created_at)`

// ownPostgres starts a server for scenes that follow each other. A new slot waits for the transactions of all
// databases, and the audit's horizon does not pass them.
func ownPostgres(t *testing.T) *sandbox.Postgres {
	t.Helper()
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{Major: sandbox.PG(t).Major()})
	sandbox.Require(t, err)
	t.Cleanup(func() {
		if err := pg.Close(); err != nil {
			t.Error(err)
		}
	})
	return pg
}

// newScene returns a world with a slot and the earlier event. Its stream soon forgets ids, so that it stores an event
// twice if a repair sends it twice.
func newScene(t *testing.T, cfg harness.Config) *scene {
	t.Helper()
	if cfg.DDL == nil {
		cfg.DDL = []string{indexedOutbox}
	}
	limits := cfg.Stream
	cfg.Stream = func(c *jetstream.StreamConfig) {
		c.Duplicates = duplicateWindow
		if limits != nil {
			limits(c)
		}
	}
	cfg.NoSlot = true
	s := &scene{World: harness.New(t, cfg), t: t}
	s.write(backdated, earlierEvent)
	s.MustDo("slot", "create")
	return s
}

const duplicateWindow = 100 * time.Millisecond

func (s *scene) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// text also works in a clean-up, when the test's context has ended.
func (s *scene) text(sql string, args ...any) (text string) {
	s.t.Helper()
	s.must(s.Conn.QueryRow(context.Background(), "SELECT coalesce(("+sql+")::text, '')", args...).Scan(&text))
	return text
}

func (s *scene) await(sql string, args ...any) {
	s.t.Helper()
	sandbox.WaitFor(s.t, harness.Limit, sql, func() (bool, error) { return s.text(sql, args...) == "true", nil })
}

// awaitDuplicateWindow waits until the stream would store the present events again.
func (s *scene) awaitDuplicateWindow() {
	s.t.Helper()
	s.await(`clock_timestamp() > $1::text::timestamptz`, s.text(`now() + $1::interval`, 2*duplicateWindow))
}

// eventID returns an id that relay takes for a random UUID.
func eventID(event int) string { return fmt.Sprintf("00000000-0000-7000-8000-%012x", event) }

// write commits the events one by one. Each has its number as its payload.
func (s *scene) write(createdAt string, events ...int) {
	s.t.Helper()
	s.writeTo("outbox", createdAt, events...)
}

func (s *scene) writeTo(table, createdAt string, events ...int) {
	s.t.Helper()
	for _, event := range events {
		s.Exec(`INSERT INTO `+table+` VALUES ($1, 'a', to_jsonb($2::int), `+createdAt+`)`, eventID(event), event)
	}
}

// deliver lets a relay without an audit store and record the events.
func (s *scene) deliver(events ...int) {
	s.t.Helper()
	s.write(recent, events...)
	relay := s.Start("--audit-every=1h")
	s.WaitConfirmed()
	s.WaitRecorded()
	relay.Stop()
}

// deliverAudited lets a relay store the first events, and sweep until the horizon and the point have passed them.
func (s *scene) deliverAudited(events ...int) {
	s.t.Helper()
	s.write(recent, events...)
	relay := s.Start("--audit-every=100ms")
	s.await(`SELECT (value #>> '{point,sequence}')::int = $2 FROM relay_state.slots WHERE slot = $1 AND section = 'horizon'`,
		s.Slot, len(events))
	s.WaitConfirmed()
	relay.Stop()
}

// enlarge gives the outbox the size of the short path, by zeroed blocks. PostgreSQL takes them for empty pages.
func (s *scene) enlarge() {
	s.t.Helper()
	file := s.text(`current_setting('data_directory') || '/' || pg_relation_filepath('outbox')`)
	s.must(os.Truncate(file, 32_000*rowset.BlockBytes))
}

func (s *scene) dropSlot() { s.Exec(`SELECT pg_drop_replication_slot($1)`, s.Slot) }

// recreateSlot does what a failover manager does.
func (s *scene) recreateSlot() {
	s.dropSlot()
	s.Exec(`SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, s.Slot)
}

// skip moves the slot past the pending events, which makes them missing.
func (s *scene) skip() {
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)
}

func (s *scene) hasSlot() bool {
	return s.text(`EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1)`, s.Slot) == "true"
}

func (s *scene) owe(slot string) { s.must(audit.Owe(s.t.Context(), s.Conn, slot, time.Now())) }

func (s *scene) hasDuty() bool {
	return s.text(`SELECT value ->> 'since' <> '0' FROM relay_state.slots WHERE slot = $1 AND section = 'duty'`, s.Slot) == "true"
}

// begin returns where the slot begins, by its record.
func (s *scene) begin() slot.Begin {
	s.t.Helper()
	begin, _ := s.inspect().Begin(s.repair().Slot)
	return begin
}

// gap returns why the slot may have skipped events, "" if nothing suggests that.
func (s *scene) gap() string { return s.inspect().Gap(s.repair().Slot) }

// addNeighbour gives another slot a copy of this slot's state, and a duty. The test fails if they change.
func (s *scene) addNeighbour() {
	s.t.Helper()
	s.Exec(`INSERT INTO relay_state.slots SELECT 'neighbour', section, version, value, pg_current_xact_id() FROM relay_state.slots;
		INSERT INTO relay_state.ledger SELECT 'neighbour', id, version, acked, stream, first_seq, last_seq, baseline, entries
		FROM relay_state.ledger`)
	s.owe("neighbour")
	before := s.stateOf("neighbour")
	s.t.Cleanup(func() {
		if after := s.stateOf("neighbour"); after != before {
			s.t.Errorf("another slot's state has changed from %s to %s", before, after)
		}
	})
}

// stateOf returns all that relay_state has about a slot.
func (s *scene) stateOf(slot string) string {
	return s.text(`SELECT array_agg(s ORDER BY section) FROM relay_state.slots s WHERE slot = $1`, slot) +
		s.text(`SELECT array_agg(l ORDER BY id) FROM relay_state.ledger l WHERE slot = $1`, slot)
}

// repair returns a manual repair that waits for no relay.
func (s *scene) repair() balance.Repair {
	r := repairOf(s.t, s.World)
	r.Wait = 0
	return r
}

func (s *scene) runRepair() error {
	_, _, err := s.repair().Run(sandbox.Patient(s.t))
	return err
}

func (s *scene) heal() balance.Heal {
	return balance.Heal{
		Config: s.repair().Config, Sweeps: true, Timeout: sandbox.Patience, Log: slog.New(slog.DiscardHandler),
	}
}

// inspect returns what a relay sees before it takes the slot.
func (s *scene) inspect() slot.State { return s.inspectFor(s.repair().Config) }

func (s *scene) inspectFor(cfg balance.Config) slot.State {
	s.t.Helper()
	catalog, err := slot.Inspect(s.t.Context(), s.Conn, cfg.Slot)
	s.must(err)
	of, err := cfg.InspectStream(sandbox.Patient(s.t))
	s.must(err)
	return servers.WithStream(catalog, cfg.Slot, of, nil).State
}

func (s *scene) runHeal() error {
	_, err := s.heal().Run(sandbox.Patient(s.t), s.inspect())
	return err
}

// sendLate does what the audit does with a slice in which it has found missing events.
func (s *scene) sendLate(rows rowset.Slice) (sent, left uint64, err error) {
	heal := s.heal()
	return heal.SendLate(sandbox.Patient(s.t), rows, reconcile.Options{Config: heal.Config.Config, Peek: true})
}

func (s *scene) runSendLate() error {
	_, _, err := s.sendLate(rowset.AllRows())
	return err
}

func (s *scene) lastSequence() uint64 { return s.Stream().CachedInfo().State.LastSeq }

// expectAfter checks that the stream has stored exactly these events after a sequence, in this order.
func (s *scene) expectAfter(sequence uint64, events ...int) {
	s.t.Helper()
	var want, got []string
	for _, event := range events {
		want = append(want, eventID(event))
	}
	stream := s.Stream()
	for next := sequence + 1; next <= stream.CachedInfo().State.LastSeq; next++ {
		m, err := stream.GetMsg(s.t.Context(), next)
		s.must(err)
		got = append(got, m.Header.Get(jetstream.MsgIDHeader))
	}
	s.must(harness.Difference(want, got))
}
