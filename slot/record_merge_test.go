package slot

import (
	"encoding/json"
	"slices"
	"testing"
	"time"
)

// twoSlotRecord returns a record in which two slots serve one table, and nothing is amiss.
func twoSlotRecord(revision int64) Mark {
	begin := Begin{At: hour(2), Settled: true}
	return Mark{
		Revision: revision,
		Tables:   map[string]time.Time{"a": hour(2)},
		Slots:    map[string]Begin{"first": begin, "last": begin},
		Serves:   map[string]Relations{"first": {"a": {1}}, "last": {"a": {1}}},
	}
}

// mergeOf returns the record of a publication with two copies, neither of which has seen the other.
func mergeOf(t *testing.T, comment, stored Mark) Mark {
	t.Helper()
	text, err := json.Marshal(stateCopy{Mark: stored, Comment: digest("an earlier comment")})
	if err != nil {
		t.Fatal(err)
	}
	return (&Publication{Comment: comment.String(), stored: string(text)}).Mark()
}

// Whatever keeps retention from deleting a row survives the merge, in whichever copy it is, and whichever copy is
// newer. It stays with its own slot.
func TestMergeKeepsWhatOnlyOneCopyHas(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		add func(*Mark)
		has func(Mark) bool
	}{
		"a parked id": {
			func(m *Mark) { m.Parked = []string{"x"} },
			func(m Mark) bool { return slices.Equal(m.Parked, []string{"x"}) },
		},
		"a reused id": {
			func(m *Mark) { m.Reused = []string{"x"} },
			func(m Mark) bool { return slices.Equal(m.Reused, []string{"x"}) },
		},
		"a ledger": {
			func(m *Mark) { m.Ledgers = []string{"last"} },
			func(m Mark) bool { return slices.Equal(m.Ledgers, []string{"last"}) },
		},
		"an earlier start of the service": {
			func(m *Mark) { m.Tables["a"] = hour(1) },
			func(m Mark) bool { return m.Tables["a"].Equal(hour(1)) },
		},
		"a served table": {
			func(m *Mark) { m.Serves["last"]["b"] = []uint32{2} },
			func(m Mark) bool { return len(m.Serves["last"]) == 2 },
		},
		"another OID of a table": {
			func(m *Mark) { m.Serves["last"]["a"] = []uint32{2} },
			func(m Mark) bool { return m.Serves["last"].hasOID(1) && m.Serves["last"].hasOID(2) },
		},
		"a released table": {
			func(m *Mark) { m.Released = map[string]Relations{"last": {"b": {2}}} },
			func(m Mark) bool { return m.Released["last"].hasOID(2) },
		},
		"a loss": {
			func(m *Mark) { m.lose("last", []Interval{seconds(1, 2)}) },
			func(m Mark) bool { return len(m.Losses["last"].Intervals) == 1 },
		},
		"a slot": {
			func(m *Mark) { m.Slots["third"] = Begin{Gap: true} },
			func(m Mark) bool { return m.Slots["third"].open() },
		},
		"a gap": {
			func(m *Mark) { m.Slots["last"] = Begin{At: hour(3), Gap: true, Reason: "why", GapFrom: hour(1)} },
			func(m Mark) bool {
				b := m.Slots["last"]
				return b.open() && b.Reason == "why" && b.At.Equal(hour(3)) && b.GapFrom.Equal(hour(1))
			},
		},
		"a table that has joined with rows": {
			func(m *Mark) { m.Slots["last"] = Begin{At: hour(3)} },
			func(m Mark) bool { return m.Slots["last"].At.Equal(hour(3)) && !m.Slots["last"].Settled },
		},
	} {
		for _, r := range []struct{ changed, other int64 }{{1, 2}, {2, 1}, {0, 0}} {
			changed := twoSlotRecord(r.changed)
			c.add(&changed)
			other := twoSlotRecord(r.other)
			inOneComment, _ := parseComment(changed.String() + " and " + other.String())
			for where, merged := range map[string]Mark{
				"the comment":              mergeOf(t, changed, other),
				"relay_state":              mergeOf(t, other, changed),
				"the first of two records": inOneComment,
			} {
				if !c.has(merged) {
					t.Errorf("%s in %s is lost, with revisions %v: %s", name, where, r, merged)
				}
				if notesOf(merged, "first") != notesOf(mergeOf(t, other, other), "first") {
					t.Errorf("%s in %s has reached another slot: %s", name, where, merged)
				}
			}
		}
	}
}

// The comment closes a gap of the other copy only if its writer has seen that gap, and has settled or replaced it.
func TestCommentClosesOnlyAGapThatItHasSeen(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		revision int64 // of the comment; the other copy has 5
		begin    Begin
		open     bool
	}{
		"settled":                  {5, Begin{At: hour(2), Gap: true, Settled: true}, false},
		"replaced":                 {5, Begin{At: hour(1)}, false},
		"only lacks the gap":       {5, Begin{At: hour(2)}, true},
		"settled before the gap":   {4, Begin{At: hour(2), Gap: true, Settled: true}, true},
		"settled in another write": {6, Begin{At: hour(2), Gap: true, Settled: true}, true},
	} {
		stored := twoSlotRecord(5)
		stored.Slots["last"] = Begin{At: hour(2), Gap: true}
		comment := twoSlotRecord(c.revision)
		comment.Slots["last"] = c.begin
		if got := mergeOf(t, comment, stored).Slots["last"]; got.open() != c.open {
			t.Errorf("%s: the begin is %+v", name, got)
		}
	}
}

// A loss that ends just after the accepted time is still open, and one inside another does not shorten that.
func TestLossEndsOnlyByItsAcceptance(t *testing.T) {
	t.Parallel()
	l := Losses{Accepted: time.Unix(20, 0)}.With(seconds(10, 20), seconds(15, 21), seconds(30, 60), seconds(40, 50))
	if want := []Interval{seconds(15, 21), seconds(30, 60)}; !slices.Equal(l.Intervals, want) {
		t.Errorf("the losses are %v, want %v", l.Intervals, want)
	}
}
