package inbox

import (
	"errors"
	"fmt"
	"time"

	"github.com/relay/relay/outbox"
)

// Gap is the policy for an event whose number is not the next one of its aggregate.
type Gap uint8

// The policies. An event whose number was passed already is a warning under GapAccept, and dead under the others. None
// of them sets aside an event that relay repair sent.
//
// A consumer whose filter leaves out some numbered events of an aggregate sees their numbers as missing. So GapWait and
// GapFail need a consumer that reads all subjects of its aggregates.
const (
	GapAccept Gap = iota // handle the event; the log warns of the first missing number, and then counts them hourly
	GapWait              // wait up to Config.GapPatience for the missing events; then the event is dead
	GapFail              // the event is dead at once
)

// GapError reports that the numbers of an aggregate's events are not consecutive.
type GapError struct {
	AggregateID  string
	Sequence     int64 // of this event
	LastSequence int64 // the highest that was processed
}

// Missing reports whether earlier events are missing. Otherwise the event's number was passed already.
func (e *GapError) Missing() bool { return e.Sequence > e.LastSequence }

func (e *GapError) Error() string {
	cause := "it comes late, or two entities have this aggregate id"
	if e.Missing() {
		cause = "an event before it is missing, or has a subject that this consumer's filter leaves out"
	}
	return fmt.Sprintf("aggregate %q: number %d comes after %d: %s", e.AggregateID, e.Sequence, e.LastSequence, cause)
}

// errEarly postpones an event under GapWait. It does not count as a failed attempt.
var errEarly = errors.New("the event waits for its predecessor")

// checkNumber compares an event's number with the last one of its aggregate, and raises that number in last. It returns
// nil if the event is to be handled, errEarly if it is to wait for a missing one, and a *GapError if OnGap refuses it.
// The first event that this consumer gets of an aggregate may have any number.
// Only on a shared consumer under GapWait does it first wait for its predecessors.
func (w *workers) checkNumber(d *delivery, last map[string]int64) error {
	if !d.numbered() {
		return nil
	}
	previous := last[d.AggregateID]
	last[d.AggregateID] = max(previous, d.Sequence)
	if d.Sequence == previous+1 {
		return nil
	}
	gap := &GapError{AggregateID: d.AggregateID, Sequence: d.Sequence, LastSequence: previous}
	if w.waits(d, gap) {
		return errEarly
	}
	firstOfAggregate := previous == 0
	if firstOfAggregate || d.Header.Get(outbox.HeaderRepaired) != "" { // a repair may send an event late
		return nil
	}
	if w.OnGap != GapAccept {
		return gap
	}
	log := w.eventLog(d)
	if gap.Missing() { // a filter can cause that for every aggregate, although nothing is wrong
		log = w.repeats.hourly(log)
	}
	log.Warn("the numbers of an aggregate's events are not one after the other", "reason", gap)
	return nil
}

// waits reports whether an event is to wait for missing earlier ones, which under GapWait it does for GapPatience. The
// first call that lets it wait sets d.waitingSince. On a shared consumer even the first event of an aggregate waits:
// its predecessors may be with another process.
func (w *workers) waits(d *delivery, gap *GapError) bool {
	mayHaveAnyNumber := gap.LastSequence == 0 && !w.Shared // this consumer has no earlier number of the aggregate
	if w.OnGap != GapWait || !gap.Missing() || mayHaveAnyNumber {
		return false
	}
	if d.waitingSince.IsZero() {
		d.waitingSince = time.Now()
		w.eventLog(d).Warn("an event waits for one before it", "reason", gap, "patience", w.GapPatience)
	}
	return time.Since(d.waitingSince) < w.GapPatience
}

// waitsFor reports whether other is one of the events that d waits for.
func (d *delivery) waitsFor(other *delivery) bool {
	return !d.waitingSince.IsZero() && other.numbered() && other.Sequence < d.Sequence
}
