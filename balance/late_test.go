package balance_test

import (
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/harness"
)

// The events of sceneOfEachKind.
const (
	storedEvent = iota + 1
	removedEvent
	acceptedEvent
	parkedEvent
	missingEvent
	oldMissingEvent // backdated
	pendingEvent
)

// sceneOfEachKind has one event of each kind, and two messages so far. Two further slots are ahead of its own, and
// PostgreSQL lists one of them first.
func sceneOfEachKind(t *testing.T) *scene {
	t.Helper()
	s := newScene(t, harness.Config{Postgres: ownPostgres(t)})
	s.Exec(`SELECT pg_copy_logical_replication_slot($1, 'second'), pg_drop_replication_slot($1)`, s.Slot)
	s.Exec(`SELECT pg_copy_logical_replication_slot('second', 'first'), pg_copy_logical_replication_slot('second', $1)`, s.Slot)
	s.deliver(storedEvent, removedEvent)
	s.must(s.Stream().DeleteMsg(t.Context(), removedEvent))
	s.write(recent, acceptedEvent, parkedEvent, missingEvent)
	s.write(backdated, oldMissingEvent)
	s.skip()
	cfg := s.repair().Config
	s.must(slot.Park(t.Context(), s.Conn, cfg.Slot, []string{eventID(parkedEvent)}))
	accept := balance.Accept{Config: cfg, Only: "id = '" + eventID(acceptedEvent) + "'"}
	accept.Agree = func(*balance.Report, int) (bool, error) { return true, nil }
	_, _, err := accept.Run(sandbox.Patient(t))
	s.must(err)
	s.write(recent, pendingEvent)
	s.addNeighbour()
	s.awaitDuplicateWindow()
	return s
}

// passNeighbours lets the other slots of sceneOfEachKind confirm everything, also the WAL of the next comparison.
func (s *scene) passNeighbours() {
	s.Exec(`SELECT pg_logical_emit_message(true, '', '')`) // its commit flushes the WAL
	s.Exec(`SELECT pg_replication_slot_advance(slot_name, pg_current_wal_lsn()) FROM pg_replication_slots WHERE slot_name <> $1`, s.Slot)
}

// I12: the audit sends only under a duty, and only rows that were never stored. The steps follow each other.
func TestLateSendingNeedsADutyAndARowThatWasNeverStored(t *testing.T) {
	t.Parallel()
	s := sceneOfEachKind(t)
	restore := func() {
		s.owe(s.Slot)
		s.Exec(`UPDATE relay_state.slots SET value = value WHERE slot = $1 AND section = 'duty'`, s.Slot)
	}
	newRows := rowset.Slice{From: time.Now().Add(-30 * time.Minute).UnixMicro(), To: rowset.Latest}
	for _, step := range []struct {
		story   string
		prepare func()
		rows    rowset.Slice
		sends   []int
		left    uint64
	}{
		{"only another slot has a duty", func() {}, newRows, nil, 3},
		{"the duty is from a backup", restore, newRows, nil, 3},
		{"there is a duty", func() { s.owe(s.Slot) }, newRows, []int{missingEvent}, 2},
		{"the next pass has all rows", s.awaitDuplicateWindow, rowset.AllRows(), []int{oldMissingEvent}, 3},
	} {
		step.prepare()
		s.passNeighbours()
		last := s.lastSequence()
		sent, left, err := s.sendLate(step.rows)
		s.must(err)
		if stored := s.lastSequence() - last; stored != uint64(len(step.sends)) {
			t.Fatalf("I12: %s, and %d events are sent instead of %v", step.story, stored, step.sends)
		}
		s.expectAfter(last, step.sends...)
		if sent != uint64(len(step.sends)) || left != step.left {
			t.Errorf("%s: %d events count as sent and %d as left, want %d left", step.story, sent, left, step.left)
		}
	}

	// Without the slot the pending event is missing, but only the slot's replacement may send it.
	last := s.lastSequence()
	s.dropSlot()
	if err := s.runSendLate(); err == nil {
		t.Error("the audit goes on without its slot")
	}
	s.expectAfter(last)
}

// noteCleanSweeps adds a row to a table for each new horizon, which a later fault would withdraw again.
const noteCleanSweeps = `CREATE TABLE clean_sweeps ();
	CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
		INSERT INTO public.clean_sweeps DEFAULT VALUES; RETURN NULL; END $$;
	CREATE TRIGGER note AFTER UPDATE ON relay_state.slots FOR EACH ROW
		WHEN (NEW.section = 'horizon' AND NEW.value ? 'xmin' AND NEW.value -> 'xmin' IS DISTINCT FROM OLD.value -> 'xmin')
		EXECUTE FUNCTION note()`

// I13: a sweep whose sending fails has not passed. The test holds the repair's lock, as an operator's repair would.
// Event 4 can never be stored, so it must still be reported afterwards.
func TestDutyOutlastsAFailedSending(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := ownPostgres(t)
	for name, size := range map[string]func(*scene){"small": func(*scene) {}, "in slices": (*scene).enlarge} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t, harness.Config{Postgres: pg})
			s.deliverAudited(1, 2)
			size(s)
			s.write(backdated, 3)
			s.Exec(`INSERT INTO outbox VALUES ($1, 'not a subject', '4', `+backdated+`)`, eventID(4))
			s.skip()
			s.owe(s.Slot)
			s.Exec(noteCleanSweeps)
			s.Exec(`SELECT pg_advisory_lock(hashtextextended('relay repair ' || $1, 0))`, s.Slot)
			relay := s.Start("--audit-every=100ms", "--audit-sweep-rate=10GB")
			sandbox.WaitFor(t, harness.Limit, "the sending fails", func() (bool, error) {
				return !s.hasDuty() || strings.Contains(relay.Log(), balance.ErrBusy.Error()), nil
			})
			if !s.hasDuty() {
				t.Fatal("I13: the duty has ended, and its event is not sent")
			}
			s.Exec(`SELECT pg_advisory_unlock_all()`)
			sandbox.WaitFor(t, harness.Limit, "the duty ends", func() (bool, error) { return !s.hasDuty(), nil })
			s.expectAfter(2, 3)
			relay.WaitLog("code=events_missing events=1")
			if s.text(`SELECT count(*) FROM clean_sweeps`) != "0" {
				t.Error("an event is missing, and a sweep has stored a horizon")
			}
		})
	}
}
