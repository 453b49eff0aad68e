package diagnosis

import (
	"testing"
	"time"

	"github.com/relay/relay/finding"
)

func TestOnlyAComparisonOfAllRowsLowersTheCounts(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	swept := &Summary{ComparedAt: at(10), Missing: 5}
	later := &Summary{ComparedAt: at(30), Partial: true, SweptAt: at(10), Missing: 2}
	repair := &Summary{ComparedAt: at(20), VerifiedAt: new(at(20))} // it began before the later pass, and ended after it
	for _, c := range []struct {
		a, b    *Summary
		missing uint64
	}{{swept, later, 5}, {Latest(swept, later), repair, 0}, {nil, later, 2}} {
		if got, reverse := Latest(c.a, c.b), Latest(c.b, c.a); got.Missing != c.missing || reverse.Missing != c.missing {
			t.Errorf("%+v and %+v: %+v, %+v, want %d missing", c.a, c.b, got, reverse, c.missing)
		}
	}
}

func TestStaleAuditIsAFinding(t *testing.T) {
	if l := (&Summary{Stale: true}).Findings(); len(l) != 1 || l[0].Code != finding.AuditStale {
		t.Errorf("%+v", l)
	}
}

func TestRestartsDoNotHideAnOverdueAudit(t *testing.T) {
	l := (&Summary{Stale: true, Restarts: "a job"}).Findings()
	if len(l) != 2 || l[0].Fix != "relay verify" || l[1].Fix != RestartsFix {
		t.Errorf("%+v", l)
	}
}

func TestStoredRestartsReplaceTheLeadersCopy(t *testing.T) {
	swept := time.Unix(10, 0)
	leaders := &Summary{ComparedAt: swept.Add(time.Second), Partial: true, SweptAt: swept, Restarts: "the first job"}
	for _, reason := range []string{"", "another job"} {
		stored := &Summary{ComparedAt: swept, Restarts: reason}
		if got := LatestWithStored(stored, leaders); got.Restarts != reason || !got.ComparedAt.Equal(leaders.ComparedAt) {
			t.Errorf("with %q stored: %+v", reason, got)
		}
		if got := LatestWithStored(stored, &Summary{ComparedAt: swept.Add(time.Minute)}); got.Restarts != "" {
			t.Errorf("after a sweep: %+v", got)
		}
	}
}
