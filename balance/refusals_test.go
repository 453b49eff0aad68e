package balance

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/relay/relay/internal/reconcile"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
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
		if err := judgeDivergence(c.Divergence, reissue{possible: c.Reusable}); errors.Is(err, ErrRefused) != c.refused {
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

func TestSecondPrimary(t *testing.T) {
	t.Parallel()
	own := slot.State{SystemID: "1", Timeline: "2"}
	for want, hosts := range map[bool][]servers.Host{
		false: {
			{Address: "this server", Writable: true, State: own},
			{Address: "a standby", State: slot.State{SystemID: "1"}},
			{Address: "silent", Err: context.DeadlineExceeded},
		},
		true: {
			{Address: "the old primary", Writable: true, State: slot.State{SystemID: "1", Timeline: "1"}},
			{Address: "another cluster", Writable: true, State: slot.State{SystemID: "7", Timeline: "2"}},
			{Address: "a copy's original", Writable: true, State: slot.State{SystemID: "1", Timeline: "2", Slot: &slot.Slot{Active: true}}},
		},
	} {
		for _, host := range hosts {
			if isRival(own, host) != want {
				t.Errorf("%s: want %t", host.Address, want)
			}
		}
	}
}

func TestSequenceMustBePastEveryRolledBackID(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		serial
		highest           int64
		possible, advised bool
	}{
		{serial{"s", 40}, 40, false, false},
		{serial{"s", 39}, 40, true, true},
		{serial{"s", 0}, 40, true, true},
		{serial{"s", 99}, 0, true, false},
		{serial{}, 40, true, false},
	} {
		if got := judgeReissue(c.serial, c.highest); got.possible != c.possible || (got.advanceSQL != "") != c.advised {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}
