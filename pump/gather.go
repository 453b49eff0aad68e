package pump

import "time"

// gather decides when to read rows while many arrive. A walsender writes each message by itself, and waking up for each
// message costs ten times as much as reading them together. So in a rush the relay reads at intervals, all rows that
// are there, and sends them in one batch. It also waits when it could not send a row now anyway. It reads a row after a
// pause at once.
type gather struct {
	began  time.Time // the first read of the present interval
	events int       // in this interval
	bytes  int       // in this interval
	rush   bool      // the interval before had many events
}

const (
	gatherTime   = time.Millisecond
	gatherAnswer = 10 * time.Millisecond // while nothing can be sent: the ack comes earlier and wakes the loop
	gatherEvents = 4                     // so many events in an interval are a rush
	gatherBytes  = 128 << 10             // so many bytes in an interval fill each read: waiting gains nothing
)

// next returns the time of the next read; a time in the past means at once. blocked means that no event can be sent
// now.
func (g *gather) next(blocked bool) time.Time {
	switch {
	case g.rush:
		return g.began.Add(gatherTime)
	case blocked:
		return g.began.Add(gatherAnswer)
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
