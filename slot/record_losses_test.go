package slot

import (
	"slices"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

func seconds(from, to int64) Interval {
	return Interval{time.Unix(from, 0).UTC(), time.Unix(to, 0).UTC()}
}

func TestLossesStayBoundedAndCoverEveryInterval(t *testing.T) {
	t.Parallel()
	var l Losses
	for i := range int64(100) {
		l = l.With(seconds(10*i, 10*i+2), seconds(10*i+1, 10*i+3))
	}
	if n := len(l.Intervals); n > mostIntervals || l.Intervals[n-1] != seconds(990, 993) {
		t.Errorf("%v", l.Intervals)
	}
	for i := range int64(100) {
		want := seconds(10*i, 10*i+3)
		if !slices.ContainsFunc(l.Intervals, func(in Interval) bool { return !in.From.After(want.From) && !in.To.Before(want.To) }) {
			t.Errorf("nothing covers the time %s", want)
		}
	}
}

func TestLossesSurviveAStaleCopyOfTheMark(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := slotDatabaseWithRecord(t)
	first, second := seconds(10, 20), seconds(30, 40)
	want := func(intervals ...Interval) {
		t.Helper()
		if got := b.inspect().Losses(b.cfg).Intervals; !slices.Equal(got, intervals) {
			t.Errorf("%v, want %v", got, intervals)
		}
	}
	clean := b.inspect().Publication.Comment
	b.must(b.inspect().RecordLosses(b.ctx(), b.conn, b.cfg, []Interval{first, second}))
	both := b.inspect().Publication.Comment
	b.exec(commentSQL(b.cfg, clean))
	want(first, second)
	b.must(AcceptLosses(b.ctx(), b.conn, b.cfg, first.To))
	b.exec(commentSQL(b.cfg, both))
	want(second)
	b.wantFindings("events_may_be_lost")
}
