package balance_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// The steps follow each other. No condition makes a repair send a stored, an accepted or a pending event.
func TestRepairSendsOnlyWhatWasAskedFor(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := sceneOfEachKind(t)
	is := func(event int) string { return fmt.Sprintf("payload = '%d'", event) }
	for _, step := range []struct {
		story, where, only string
		dryRun, declined   bool
		since              time.Time
		sends              []int
	}{
		{story: "a dry run", where: "true", dryRun: true},
		{story: "the operator declines", where: "true", declined: true},
		{story: "only binds each part of where", where: "true OR false", only: "false"},
		{story: "only excludes missing events", only: is(missingEvent), sends: []int{missingEvent}},
		{story: "since excludes older rows", since: time.Now().Add(-30 * time.Minute), only: is(oldMissingEvent)},
		{story: "where excludes nothing", where: "false", sends: []int{removedEvent, parkedEvent, oldMissingEvent}},
		{story: "where adds the earlier event", where: "true", sends: []int{earlierEvent}},
		{story: "nothing is left", where: "true"},
	} {
		t.Log(step.story)
		s.awaitDuplicateWindow()
		s.passNeighbours()
		last := s.lastSequence()
		before := s.stateOf(s.Slot)
		r := s.repair()
		r.Where = step.where
		r.Only = step.only
		r.Since = step.since
		r.DryRun = step.dryRun
		r.Agree = func(balance.Plan) (bool, error) { return !step.declined, nil }
		_, _, err := r.Run(sandbox.Patient(t))
		s.must(err)
		s.expectAfter(last, step.sends...)
		if (step.dryRun || step.declined) && s.stateOf(s.Slot) != before {
			t.Errorf("%s has changed relay's state", step.story)
		}
	}
}

// Retention may delete the row of an accepted event, and no repair sends it.
func TestAcceptAbandonsOnlyWhatWasAskedFor(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := sceneOfEachKind(t)
	accept := func(only string, agrees bool) error {
		a := balance.Accept{Config: s.repair().Config, Only: only}
		a.Agree = func(*balance.Report, int) (bool, error) { return agrees, nil }
		_, _, err := a.Run(sandbox.Patient(t))
		return err
	}
	s.must(accept("true", false))
	s.must(accept("", true)) // the earlier event, and none that relay owes
	selected := fmt.Sprintf("payload IN ('%d', '%d')", parkedEvent, pendingEvent)
	s.Exec(fmt.Sprintf(refusingSQL, 1))
	if err := accept(selected, true); err == nil {
		t.Error("an event counts as accepted, although that could not be stored")
	}
	s.must(accept(selected, true))

	s.skip()
	r := s.repair()
	r.Where = "true"
	_, _, err := r.Run(sandbox.Patient(t))
	s.must(err)
	s.expectAfter(2, removedEvent, missingEvent, oldMissingEvent, pendingEvent)
}

// Without the gap, the slot's position would vouch for the event that was left.
func TestRepairThatLeavesAnEventLeavesAGap(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Postgres: ownPostgres(t)})
	s.write(recent, 1, 2)
	s.dropSlot()
	for _, step := range []struct {
		where, only string
		gap         bool
	}{
		{"true", "payload <> '2'", true}, // the earlier event does not make up for a missing one
		{"", "false", true},              // beside the new slot
		{"", "", false},
	} {
		r := s.repair()
		r.Where = step.where
		r.Only = step.only
		_, _, err := r.Run(sandbox.Patient(t))
		s.must(err)
		if begin := s.begin(); begin.Gap != step.gap {
			t.Errorf("after a repair of %q the record has %+v", step.only, begin)
		}
	}
	s.expectAfter(0, earlierEvent, 1, 2)
}

// While the relay is behind, a row that only looks pending may be missing.
func TestRepairBesideAStalledRelayClosesNoGap(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Postgres: ownPostgres(t)})
	s.write(recent, 1)
	s.dropSlot()
	r := s.repair()
	r.Only = "false"
	_, _, err := r.Run(sandbox.Patient(t))
	s.must(err)
	relay := s.Start("--audit-every=1h")
	relay.WaitLog("msg=leading")
	s.must(relay.Freeze(t.Context()))
	s.Exec(`UPDATE outbox SET topic = 'b' WHERE payload = '1'`) // which makes the row look new
	if err := s.runRepair(); !errors.Is(err, balance.ErrPending) || !s.begin().Gap {
		t.Errorf("the record has %+v after %v", s.begin(), err)
	}
}

// A repair reads its events in batches of 1000 rows or 4 MiB. Each case has one event behind such a batch.
func TestRepairSendsWhatFollowsAFullBatch(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct{ events, bytes int }{
		"rows":  {1001, 1},
		"bytes": {6, 900_000},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, harness.Config{})
			s.Exec(`INSERT INTO outbox SELECT ('00000000-0000-7000-8000-' || lpad(to_hex(1000 + i), 12, '0'))::uuid, 'a',
				to_jsonb(repeat('x', $2)), now() + i * interval '1 ms' FROM generate_series(1, $1::int) i`, c.events, c.bytes)
			s.skip()
			s.must(s.runRepair())
			var want []string
			for i := range c.events {
				want = append(want, eventID(1001+i))
			}
			s.must(harness.Difference(want, s.IDs()))
		})
	}
}

// Whoever sends or abandons events beside a repair could send them twice.
func TestEverySenderTakesTheRepairsLock(t *testing.T) {
	t.Parallel()
	s := newScene(t, harness.Config{})
	s.write(recent, 1)
	s.owe(s.Slot)
	s.dropSlot()
	accept := balance.Accept{Config: s.repair().Config}
	accept.Agree = func(*balance.Report, int) (bool, error) { return true, nil }
	r := s.repair()
	asked := false
	r.Agree = func(balance.Plan) (bool, error) {
		asked = true
		_, _, errAccept := accept.Run(sandbox.Patient(t))
		for sender, err := range map[string]error{
			"a manual repair": s.runRepair(), "an automatic one": s.runHeal(),
			"the audit": s.runSendLate(), "accept": errAccept,
		} {
			if !errors.Is(err, balance.ErrBusy) {
				t.Errorf("%s beside a repair: %v", sender, err)
			}
		}
		return false, nil
	}
	if _, _, err := r.Run(sandbox.Patient(t)); err != nil || !asked {
		t.Errorf("the operator was asked: %t: %v", asked, err)
	}
	s.expectAfter(0)
}

// Updates have hidden the order of the commits, so only the numbers order the events of an aggregate, whatever their
// subjects.
func TestRepairOrdersAnAggregateAcrossItsSubjects(t *testing.T) {
	t.Parallel()
	s := newScene(t, harness.Config{DDL: []string{
		indexedOutbox, `ALTER TABLE outbox ADD aggregate_id text, ADD sequence bigint`,
	}})
	s.write(recent, 3, 2, 1)
	s.Exec(`UPDATE outbox SET aggregate_id = 'order', sequence = payload::int, topic = 'step' || payload::text
		WHERE payload::int <= 3`)
	s.skip()
	s.must(s.runRepair())
	s.expectAfter(0, 1, 2, 3)
}
