package balance

import (
	"errors"
	"testing"
	"time"

	"github.com/relay/relay/internal/reconcile"
)

func TestOnlyAFailoverMayLoseStoredEvents(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		reconcile.Divergence
		refused bool
	}{
		{reconcile.Divergence{}, false},
		{reconcile.Divergence{Events: 9, Promoted: true, Span: time.Minute}, false},
		{reconcile.Divergence{Events: 9, Promoted: true, Span: time.Hour}, true},
		{reconcile.Divergence{Events: 1}, true},
		{reconcile.Divergence{Events: 1, Promoted: true, Concurrent: true}, true},
		{reconcile.Divergence{Events: 1, Promoted: true, Reusable: true}, true},
	} {
		if err := judgeDivergence(c.Divergence); errors.Is(err, ErrRefused) != c.refused {
			t.Errorf("%+v: %v", c.Divergence, err)
		}
	}
}

func TestDoubtfulRowsNeedAnOperator(t *testing.T) {
	t.Parallel()
	for kind := range Presumed + 1 {
		for _, park := range []bool{false, true} {
			var r Report
			r.count(kind)
			want := kind == Unknown || kind == IDReused || kind == Unstorable && !park
			if err := judgeRows(&r, park); errors.Is(err, ErrRefused) != want {
				t.Errorf("%s, park %t: %v", kind, park, err)
			}
		}
	}
}
