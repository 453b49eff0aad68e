package reconcile

import (
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/evidence/ledger"
)

func TestWhenTheListOfARollbackIsExact(t *testing.T) {
	t.Parallel()
	five := messageCounts{own: 5}
	shared := messageCounts{own: 5, foreign: 2}
	for name, c := range map[string]struct {
		facts   listFacts
		filters bool
		inexact string
	}{
		"a private stream":                   {listFacts{all: five, onSubjects: five}, true, ""},
		"another producer has its subjects":  {listFacts{all: shared, onSubjects: five}, true, ""},
		"another producer shares the prefix": {listFacts{all: shared, onSubjects: shared}, true, "2 messages of other publishers"},
		"the stream transforms subjects":     {listFacts{all: five}, false, ""},
		"it does so beside another producer": {listFacts{all: shared, onSubjects: messageCounts{own: 4}}, false, "2 messages of other"},
		"committed events lie between two rollbacks": {
			listFacts{all: messageCounts{own: 8}, onSubjects: messageCounts{own: 8}}, true, "3 events of this slot outside",
		},
		"a message has expired since the comparison": {
			listFacts{all: messageCounts{own: 4}, onSubjects: messageCounts{own: 4}}, true, "has left the stream",
		},
		"a message had expired before": {listFacts{all: five, onSubjects: five, holes: true}, true, "has left the stream"},
		"an id was issued again":       {listFacts{all: five, onSubjects: five, reissued: true}, true, "new rows have taken"},
	} {
		c.facts.events = 5
		if got := c.facts.filters(); got != c.filters {
			t.Errorf("%s: filters is %t", name, got)
		}
		if got := c.facts.inexact(); !strings.Contains(got, c.inexact) || (got == "") != (c.inexact == "") {
			t.Errorf("%s: %q, want %q", name, got, c.inexact)
		}
	}
}

// A leader of an earlier release stores no sequences, and drops those of a later one.
func TestRollbackWithoutSequencesPrintsNoTail(t *testing.T) {
	t.Parallel()
	now := time.Now()
	found := JudgeRollback(ledger.Rollback{Events: 3, Found: now}, "shop", now)
	if len(found) != 1 || found[0].Fix != "relay verify --json" || strings.Contains(found[0].Text, "exact") {
		t.Errorf("%+v", found)
	}
}

func TestRollbackIsShownForADay(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for found, want := range map[time.Time]int{{}: 0, now.Add(-23 * time.Hour): 1, now.Add(-25 * time.Hour): 0} {
		if got := JudgeRollback(ledger.Rollback{Events: 3, Found: found}, "shop", now); len(got) != want {
			t.Errorf("found at %s: %+v", found, got)
		}
	}
}

func TestWhichHoleMayBeRolledBack(t *testing.T) {
	t.Parallel()
	const first = 50
	accounted := ledger.Ranges{{First: 20, Last: 40}, {First: 70, Last: 80}}
	for lastHole, want := range map[uint64]bool{0: false, 19: false, 41: true, 49: true, 55: true} {
		if got := holeMayBeRolledBack(lastHole, first, accounted); got != want {
			t.Errorf("a hole at %d: %t", lastHole, got)
		}
	}
}

// A recreated stream has committed events at the rollback's sequences.
func TestRollbackOfAFormerStreamPrintsNoTail(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for present, want := range map[ledger.StreamID]string{1: "relay tail", 2: "relay verify"} {
		h := ledger.Header{
			RolledBack: ledger.Rollback{Events: 3, Found: now, Stream: "SHOP", StreamID: 1, First: 5, Last: 7},
			Streams:    []ledger.StreamHistory{{Stream: 1}, {Stream: present}},
		}
		if fix := JudgeRollback(h.LastRollback(), "shop", now)[0].Fix; !strings.HasPrefix(fix, want) {
			t.Errorf("in stream %d: %s", present, fix)
		}
	}
}
