package verdict

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestRowsWithEvidence(t *testing.T) {
	t.Parallel()
	// The stream has a message with the id and other content, whose transaction may have been rolled back.
	suspect := messageAt(4).doubted().reading(Different)
	play(t, ordinary, []scenario{
		{"the stream has the event", "own_message", func(s *scene) { s.add(messageAt(4)) }},
		{"the stream has the event, and the comparison has not read it", "own_receipt", func(s *scene) { s.add(receiptAt(4, Stored)) }},
		{"the event has expired", "expired_receipt", func(s *scene) { s.add(receiptAt(4, Expired)) }},

		{"the slot has yet to deliver the event", "in_backlog", func(s *scene) { s.add(backlogged()) }},
		{"the slot was lost before it delivered the event", "no_hole", func(s *scene) { s.SlotGone = true; s.add(backlogged()) }},
		{"the operator gave the row up, and then it was inserted again", "in_backlog", func(s *scene) { s.add(noteOf(Accepted), backlogged()) }},

		{"the stream has an earlier event with the id", "rival_message", func(s *scene) { s.add(receiptAt(4, Stored).ofAnotherRow()) }},
		{"that event has expired, and the row may be its updated row", "ambiguous_id", func(s *scene) {
			s.add(receiptAt(4, Expired).ofAnotherRow())
		}},
		{"that event was purged, which does not make the row's own a removed one", "ambiguous_id", func(s *scene) {
			s.add(receiptAt(4, Removed).ofAnotherRow())
		}},
		{"the id is shared, and the message went before it could be read", "ambiguous_id", func(s *scene) {
			s.Shared = true
			s.add(messageAt(4).reading(Incomparable))
		}},

		{"a restore has undone an event, and the row has taken its id", "rival_message", func(s *scene) { s.add(suspect) }},
		{"the row was updated just after its event was stored, before the receipt", "unconfirmed", func(s *scene) {
			s.Unconfirmed = true
			s.add(suspect)
		}},
		{"an unconfirmed row is younger than the message, which is therefore not its own", "rival_message", func(s *scene) {
			s.Unconfirmed = true
			s.add(suspect.committedAt(noon - hour))
		}},
		{"an unconfirmed row has the id of an event whose receipt names another row", "rival_message", func(s *scene) {
			s.Unconfirmed = true
			s.add(receiptAt(4, Stored).ofAnotherRow().committedAt(noon + minute))
		}},

		{"an earlier comparison has presumed the row delivered", "presumed_before", func(s *scene) { s.add(noteOf(Presumed)) }},
		{"relay has since skipped an event with its id", "parked", func(s *scene) { s.Parked = true; s.add(noteOf(Presumed)) }},
		{"another event with its id has since come and gone", "ambiguous_id", func(s *scene) {
			s.add(noteOf(Presumed), receiptAt(4, Expired).ofAnotherRow())
		}},

		{"a pre-existing row was backfilled, purged, and perhaps stored again", "removed_before_hole", func(s *scene) {
			s.openHole(9)
			s.add(noteOf(Earlier), receiptAt(4, Removed))
		}},
		{"an event with the id of a pre-existing row has come and gone", "ambiguous_id", func(s *scene) {
			s.add(noteOf(Earlier), receiptAt(4, Expired).ofAnotherRow())
		}},
	})
}

// A repair can store an event and be killed before the receipt. If that message expires, it leaves a hole.
func TestHoles(t *testing.T) {
	t.Parallel()
	play(t, ordinary, []scenario{
		{"the slot was advanced past the row, and every sequence has a receipt", "no_hole", func(s *scene) { s.Forgetful = true }},
		{"a message has expired without a receipt", "hole", func(s *scene) { s.openHole(9) }},
		{"a message is gone from a stream without limits, so it was purged", "no_hole", func(s *scene) { s.Hole = 9 }},

		{"the event was purged, and the only hole is older", "removed_receipt", func(s *scene) { s.openHole(3); s.add(receiptAt(4, Removed)) }},
		{"the event was purged twice, and the hole is between the two", "removed_receipt", func(s *scene) {
			s.openHole(6)
			s.add(receiptAt(4, Removed), receiptAt(9, Removed))
		}},

		{"relay has skipped the event", "parked", func(s *scene) { s.Parked = true }},
		{"relay has skipped the event, and a repair may have sent the corrected row", "hole", func(s *scene) { s.Parked = true; s.openHole(9) }},
		{"relay has skipped the event, and all holes predate the receipts", "parked", func(s *scene) {
			s.Parked, s.Unrecorded = true, true
			s.openHole(9)
		}},
	})
}

func TestFateOfAMessage(t *testing.T) {
	t.Parallel()
	for story, c := range map[string]struct {
		Whereabouts
		want Kind
	}{
		"it was purged, and would have expired by now":   {Whereabouts{Lost: true, Explained: true}, Removed},
		"the broker went back, and it would be old":      {Whereabouts{BeyondEnd: true, Explained: true}, Removed},
		"the comparison has no connection to NATS":       {Whereabouts{Unseen: true}, Stored},
		"the comparison did not read that far back":      {Whereabouts{Unread: true}, Stored},
		"it was last seen in a deleted work queue":       {Whereabouts{Undecidable: true, Explained: true}, Unknown},
		"it is older than max_age":                       {Whereabouts{Explained: true, Doubtful: true}, Expired},
		"the stream may have been full while unobserved": {Whereabouts{Doubtful: true}, Unknown},
		"nothing explains that it is gone":               {Whereabouts{}, Removed},
	} {
		if got := c.Fate(); got != c.want {
			t.Errorf("%s: kind %d, want %d", story, got, c.want)
		}
	}
}

// Retention deletes the rows of settled kinds, and verify fails for faulty ones.
func TestWhatEachKindAllows(t *testing.T) {
	t.Parallel()
	type effect struct{ settled, faulty bool }
	settled, faulty := effect{settled: true}, effect{faulty: true}
	for k, want := range [Kinds]effect{
		Stored: settled, Expired: settled, Accepted: settled, Presumed: settled,
		Unknown: faulty, Missing: faulty, Removed: faulty, Reused: faulty,
		Pending: {}, Earlier: {},
	} {
		if got := (effect{Kind(k).Settled(), Kind(k).Faulty()}); got != want {
			t.Errorf("kind %d: %+v, want %+v", k, got, want)
		}
	}
}

// A repair and the reports treat some rules specially.
func TestWhatCallersAskOfARule(t *testing.T) {
	t.Parallel()
	for question, c := range map[string]struct {
		holds func(Rule) bool
		want  []string
	}{
		"LacksReceipts": {Rule.LacksReceipts, []string{"doubt_noted", "no_baseline", "hole"}},
		"AtHole":        {Rule.AtHole, []string{"hole"}},
		"AfterFork":     {Rule.AfterFork, []string{"after_fork"}},
		"Noted":         {Rule.Noted, []string{"doubt_noted"}},
	} {
		for r := range Changed + 1 {
			if c.holds(r) != slices.Contains(c.want, r.Name()) {
				t.Errorf("%s of %s is %t", question, r.Name(), c.holds(r))
			}
		}
	}
}

// relay trace prints the name, and the operator looks it up.
func TestEveryRuleIsInTheManual(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/reference/evidence.md")
	if err != nil {
		t.Fatal(err)
	}
	for r := range Changed + 1 {
		if !strings.Contains(string(page), "`"+r.Name()+"`") {
			t.Errorf("docs/reference/evidence.md lacks rule %s", r.Name())
		}
	}
}
