package checkpoint

import (
	"time"

	"github.com/jackc/pglogrepl"
)

// sampling is the time between two samples of a Delay. It is the precision of the delay, and bounds the memory.
const sampling = 100 * time.Millisecond

// Delay holds an LSN back: it may be confirmed only when the delay has passed since it was put. So a broker that loses
// the last moments before a crash gets their events again. The zero value does not delay. A Delay is owned by one
// goroutine. The caller hands in the time, which must be monotonic.
type Delay struct {
	by      time.Duration
	samples []sample // oldest first; the last one's LSN may still rise
	out     pglogrepl.LSN
}

type sample struct {
	at  time.Time // when the LSN became the sample's
	lsn pglogrepl.LSN
}

// NewDelay returns a delay by d, or none for 0.
func NewDelay(d time.Duration) *Delay { return &Delay{by: d} }

// Put starts the delay of an LSN that could be confirmed now if there were none; Low returns it once the delay has
// passed. To bound the memory, LSNs that follow each other closely share a sample.
func (d *Delay) Put(low pglogrepl.LSN, now time.Time) {
	if d.by <= 0 {
		d.out = max(d.out, low)
		return
	}
	if low <= d.latest() {
		return
	}
	if n := len(d.samples); n > 1 && now.Sub(d.samples[n-2].at) < sampling {
		// Replace the last sample. Its LSN then waits longer than the delay, by less than sampling.
		d.samples[n-1] = sample{at: now, lsn: low}
		return
	}
	d.samples = append(d.samples, sample{at: now, lsn: low})
}

// latest returns the highest LSN that Put has taken.
func (d *Delay) latest() pglogrepl.LSN {
	if n := len(d.samples); n > 0 {
		return d.samples[n-1].lsn
	}
	return d.out
}

// Low returns the LSN that may be confirmed now.
func (d *Delay) Low(now time.Time) pglogrepl.LSN {
	due := 0
	for due < len(d.samples) && now.Sub(d.samples[due].at) >= d.by {
		d.out = max(d.out, d.samples[due].lsn)
		due++
	}
	d.samples = d.samples[:copy(d.samples, d.samples[due:])]
	return d.out
}

// Next returns the time at which Low rises next, the zero time if there is none.
func (d *Delay) Next() time.Time {
	if len(d.samples) == 0 {
		return time.Time{}
	}
	return d.samples[0].at.Add(d.by)
}

// Flush ends the delay of everything that was put: a relay that stops gracefully does not wait.
func (d *Delay) Flush() {
	for _, s := range d.samples {
		d.out = max(d.out, s.lsn)
	}
	d.samples = d.samples[:0]
}
