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
