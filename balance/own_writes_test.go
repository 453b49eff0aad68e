package balance_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// refusingSQL makes one write fail as on a full disk, and names it in the error: a section of relay_state.slots, a
// chunk of the ledger, or the record in the publication's comment, whose copy is the section "mark". It does not count
// receipts, which the recorder writes again by itself.
const refusingSQL = `CREATE SEQUENCE tries; CREATE TABLE writes (nth bigint, name text);
	CREATE FUNCTION count_write(name text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
		INSERT INTO public.writes VALUES (nextval('public.tries'), name);
		IF currval('public.tries') = %d THEN RAISE 'no room for the %%.', name USING ERRCODE = 'disk_full'; END IF; END $$;
	CREATE FUNCTION count_row() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
		PERFORM public.count_write(coalesce(to_jsonb(NEW) ->> 'section', 'chunk')); RETURN NULL; END $$;
	CREATE FUNCTION count_comment() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
		PERFORM public.count_write('record'); END $$;
	CREATE TRIGGER count AFTER INSERT OR UPDATE ON relay_state.slots FOR EACH ROW EXECUTE FUNCTION count_row();
	CREATE TRIGGER count AFTER INSERT ON relay_state.ledger FOR EACH ROW WHEN (NOT NEW.acked) EXECUTE FUNCTION count_row();
	CREATE EVENT TRIGGER count ON ddl_command_end WHEN TAG IN ('COMMENT') EXECUTE FUNCTION count_comment()`

// writingRepair is one way in which a repair goes, with its writes in their order. It begins when the events 1 and 2
// are stored and audited.
type writingRepair struct {
	costly  bool // only the full run has it
	stream  func(*jetstream.StreamConfig)
	prepare func(*scene)
	run     func(*scene) error

	before, after []string // the writes before its first event, and the others
	sends         []int
	check         func(*scene) // of what a complete repair leaves; may be nil
}

func ownWrites() map[string]writingRepair {
	return map[string]writingRepair{
		"short path": {
			prepare: func(s *scene) {
				s.enlarge()
				s.write(backdated, 3)
				s.write(recent, 4, 5)
				s.publishForeign()
				s.dropSlot()
			},
			run:    (*scene).runHeal,
			before: []string{"position", "duty", "heal", "ledger", "chunk"},
			after:  []string{"record", "mark", "heal"},
			sends:  []int{4, 5},
			check:  expectDutyForEvent3,
		},
		"short path beside a slot that stays": {
			costly: true,
			prepare: func(s *scene) {
				s.needSlotStatistics()
				s.enlarge()
				s.write(backdated, 3)
				s.recreateSlot()
			},
			run:    (*scene).runHeal,
			before: []string{"heal", "position", "duty", "record", "mark", "heal"},
			check:  expectDutyForEvent3,
		},
		"rows that may be lost": {
			prepare: func(s *scene) {
				s.Exec(`DELETE FROM outbox`)
				s.write(recent, 3)
				s.dropSlot()
			},
			run:    (*scene).runHeal,
			before: []string{"heal", "record", "mark"},
			after:  []string{"record", "mark", "heal"},
			sends:  []int{3},
			check:  expectInterval,
		},
		"rows in doubt": {
			costly:  true,
			stream:  asWorkQueue,
			prepare: loseReceiptAndMessage,
			run:     (*scene).runHeal,
			before:  []string{"heal"},
			after:   []string{"ledger", "chunk", "chunk", "record", "mark", "heal"},
			sends:   []int{3, 4},
		},
		"manual without a slot": {
			prepare: func(s *scene) {
				s.write(recent, 3, 4)
				s.publishForeign()
				s.dropSlot()
			},
			run:    (*scene).runRepair,
			before: []string{"heal", "ledger", "chunk"},
			after:  []string{"record", "mark", "ledger", "audit"},
			sends:  []int{3, 4},
		},
		"manual beside a recreated slot": {
			costly: true,
			prepare: func(s *scene) {
				s.needSlotStatistics()
				s.Exec(`DELETE FROM outbox`)
				s.write(recent, 3)
				s.publishForeign()
				s.recreateSlot()
			},
			run:    (*scene).runRepair,
			before: []string{"record", "mark", "ledger", "chunk"},
			after:  []string{"ledger", "record", "mark", "audit"},
			sends:  []int{3},
			check:  expectInterval,
		},
		"late events": {
			costly: true,
			prepare: func(s *scene) {
				s.write(backdated, 3)
				s.skip()
				s.owe(s.Slot)
				s.must(s.Stream().DeleteMsg(s.t.Context(), 2)) // which the repair must note before it sends
			},
			run:    (*scene).runSendLate,
			before: []string{"ledger", "chunk"},
			sends:  []int{3},
		},
	}
}

func (s *scene) needSlotStatistics() {
	if sandbox.PG(s.t).Major() < 15 {
		s.t.Skip("the statistics of PostgreSQL 14 do not show reliably that a slot was recreated")
	}
}

// publishForeign stores another publisher's message, for which the next repair has to account in the ledger.
func (s *scene) publishForeign() {
	s.t.Helper()
	_, err := s.JS.Publish(s.t.Context(), s.Subject("foreign"), nil)
	s.must(err)
}

// loseReceiptAndMessage leaves what a work queue has after a failover: nothing shows which of the events 3 and 4 was
// stored, so the repair sends both.
func loseReceiptAndMessage(s *scene) {
	s.deliver(3)
	s.Exec(`DELETE FROM relay_state.ledger WHERE last_seq = 3`)
	s.must(s.Stream().DeleteMsg(s.t.Context(), 3))
	s.write(recent, 4)
	s.dropSlot()
	s.awaitDuplicateWindow()
}

func expectDutyForEvent3(s *scene) {
	s.t.Helper()
	if !s.hasDuty() {
		s.t.Fatal("I13: delivery may resume, and there is no duty to send the backdated event")
	}
	last := s.lastSequence()
	s.must(s.runSendLate())
	s.expectAfter(last, 3)
}

func expectInterval(s *scene) {
	s.t.Helper()
	if len(s.inspect().Losses(s.repair().Slot).Intervals) == 0 {
		s.t.Error("the record has no interval whose events may be lost")
	}
}

// I13: a repair stops at each write that fails, and the next attempt completes it. Each event is then stored once.
func TestRepairStopsAtARefusedWrite(t *testing.T) {
	t.Parallel()
	for name, c := range ownWrites() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "short path")
			if c.costly {
				sandbox.Full(t)
			}
			pg := ownPostgres(t)
			for i, write := range slices.Concat(c.before, c.after, []string{noWrite}) {
				t.Run(fmt.Sprint(i+1, " ", write), func(t *testing.T) {
					sandbox.LongExcept(t, "2 duty")
					c.refuse(newScene(t, harness.Config{Postgres: pg, Stream: c.stream}), i+1, write)
				})
			}
		})
	}
}

// noWrite follows the last write of a repair, so a further write fails the test until it is listed.
const noWrite = "none"

// refuse runs the repair twice, and refuses its nth write, which has the given name.
func (c writingRepair) refuse(s *scene, nth int, write string) {
	s.deliverAudited(1, 2)
	c.prepare(s)
	s.addNeighbour()
	s.Exec(fmt.Sprintf(refusingSQL, nth))
	last := s.lastSequence()
	hadSlot := s.hasSlot()

	err := c.run(s)
	if write == noWrite {
		want := strings.Join(slices.Concat(c.before, c.after), " ")
		if got := s.text(`SELECT string_agg(name, ' ' ORDER BY nth) FROM writes`); got != want || err != nil {
			s.t.Fatalf("the repair has written %q, want %q: %v", got, want, err)
		}
		s.Exec(`DROP FUNCTION count_row, count_comment CASCADE`)
	} else if err == nil || !strings.Contains(err.Error(), "no room for the "+write+".") {
		s.t.Fatalf("the repair has not stopped at the write of the %s: %v", write, err)
	}
	if nth <= len(c.before) {
		s.expectAfter(last)
		if s.hasSlot() != hadSlot {
			s.t.Error("the slot was created before this write")
		}
	} else {
		s.expectAfter(last, c.sends...)
	}

	s.awaitDuplicateWindow()
	s.must(c.run(s))
	s.expectAfter(last, c.sends...)
	if gap := s.gap(); !s.hasSlot() || gap != "" {
		s.t.Errorf("the slot exists: %t, with the gap %q", s.hasSlot(), gap)
	}
	if c.check != nil {
		c.check(s)
	}
}

// I13: a leader would send under an earlier duty what this repair refuses to send. So the refusal, which ends the
// relay, counts only once the duty has ended.
func TestRefusalEndsTheDuty(t *testing.T) {
	t.Parallel()
	s := newScene(t, harness.Config{Postgres: ownPostgres(t)})
	s.deliver(1, 2)
	s.write(recent, 3)
	s.dropSlot()
	s.must(s.Stream().Purge(t.Context()))
	s.owe(s.Slot)
	s.addNeighbour()
	s.Exec(fmt.Sprintf(refusingSQL, 1))
	if err := s.runHeal(); err == nil || errors.Is(err, balance.ErrRefused) || !s.hasDuty() {
		t.Errorf("the duty could not be ended, and the repair has ended with %v", err)
	}
	if err := s.runHeal(); !errors.Is(err, balance.ErrRefused) || s.hasDuty() || s.hasSlot() {
		t.Errorf("there is a duty: %t, and a slot: %t, after %v", s.hasDuty(), s.hasSlot(), err)
	}
	s.expectAfter(2)
}
