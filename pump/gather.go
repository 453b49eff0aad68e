package pump

import "time"

// gather decides when to read rows while many arrive. A walsender writes each message by itself, and waking up for each
// message costs ten times as much as reading them together. So in a rush the relay reads at intervals, all rows that
// are there, and sends them in one batch. Otherwise it reads a row at once, also while it awaits an ack: a row that is
// unread when the ack arrives would miss the next batch.
type gather struct {
	began  time.Time // the first read of the present interval
	events int       // in this interval
	bytes  int       // in this interval
	rush   bool      // the interval before had many events
}

const (
	gatherTime   = time.Millisecond
	gatherEvents = 4         // so many events in an interval are a rush
	gatherBytes  = 128 << 10 // so many bytes in an interval fill each read: waiting gains nothing
)

// next returns the time of the next read; a time in the past means at once.
func (g *gather) next() time.Time {
	if g.rush {
		return g.began.Add(gatherTime)
	}
	return time.Time{}
}

// begin notes the begin of a read. If the present interval is over, a new one begins, which is a rush if the old one
// had many events and few bytes.
func (g *gather) begin(now time.Time) {
	if now.Sub(g.began) >= gatherTime {
		*g = gather{began: now, rush: g.events >= gatherEvents && g.bytes < gatherBytes}
	}
}

// add notes an event and its size in bytes.
func (g *gather) add(size int) {
	g.events++
	g.bytes += size
}
