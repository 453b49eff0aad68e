package slot

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
)

// Interval is a span of commit times, by PostgreSQL's clock. Both ends belong to it.
type Interval struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// String rounds outwards to whole seconds.
func (i Interval) String() string {
	return "between " + i.From.UTC().Format(time.RFC3339) + " and " + i.To.Add(time.Second-1).UTC().Format(time.RFC3339)
}

// Losses has the times in which no slot could deliver and the table did not keep its rows. Nobody can tell which events
// committed then.
type Losses struct {
	Intervals []Interval `json:"intervals,omitempty"` // in order, without overlaps
	// Accepted is the end of the last interval that an operator has accepted. It only rises, so a stale copy of the
	// record brings no interval back.
	Accepted time.Time `json:"accepted,omitzero"`
	// After is the LSN of the slot's begin that the last interval follows. While that is still the begin, the interval
	// has not ended: a repair was interrupted.
	After JSONLSN `json:"after,omitempty"`
}

// mostIntervals bounds the record. Beyond it the oldest intervals become one.
const mostIntervals = 16

// With returns a copy of the losses with further intervals. It leaves out the accepted ones, and merges those that
// overlap. If there are more than mostIntervals, the oldest become one.
func (l Losses) With(more ...Interval) Losses {
	all := slices.SortedFunc(slices.Values(slices.Concat(l.Intervals, more)), func(a, b Interval) int { return a.From.Compare(b.From) })
	all = slices.DeleteFunc(all, func(i Interval) bool { return !i.To.After(l.Accepted) })
	l.Intervals = nil
	for at, next := range all {
		last := len(l.Intervals) - 1
		overlaps := last >= 0 && !next.From.After(l.Intervals[last].To)
		tooMany := last >= 0 && len(all)-at >= mostIntervals // next and its successors alone would fill the list
		if overlaps || tooMany {
			l.Intervals[last].To = latest(l.Intervals[last].To, next.To)
		} else {
			l.Intervals = append(l.Intervals, next)
		}
	}
	return l
}

// end returns up to when all times without a slot are accounted for.
func (l Losses) end() time.Time {
	if len(l.Intervals) == 0 {
		return l.Accepted
	}
	return l.Intervals[len(l.Intervals)-1].To
}

func latest(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// addLosses merges more into the recorded losses of a slot. The field After names the begin that the last interval
// follows, so it is taken from whichever of the two ends later. A slot without any loss, open or accepted, gets no
// entry.
func (m *Mark) addLosses(slot string, more Losses) {
	l := m.Losses[slot]
	if more.end().After(l.end()) {
		l.After = more.After
	}
	l.Accepted = latest(l.Accepted, more.Accepted)
	l = l.With(more.Intervals...)
	if l.end().IsZero() {
		return
	}
	if m.Losses == nil {
		m.Losses = map[string]Losses{}
	}
	m.Losses[slot] = l
}

// lose adds intervals to the losses of a slot. They follow its recorded begin, unless that begin itself ends a time
// without a slot: then they lie before it.
func (m *Mark) lose(slot string, intervals []Interval) {
	l := Losses{Intervals: intervals}
	if begin := m.Slots[slot]; !begin.withoutSlot() {
		l.After = begin.LSN
	}
	m.addLosses(slot, l)
}

// Losses returns the slot's recorded losses.
func (s State) Losses(cfg Config) Losses {
	return s.Publication.record().Losses[cfg.Slot].With()
}

// RecordLosses records that the events of intervals may be lost. If the role may not write the record, it does nothing:
// [Filled.MayBeLost] puts them into the statement for the publication's owner.
func (s State) RecordLosses(ctx context.Context, conn *pgx.Conn, cfg Config, intervals []Interval) error {
	if len(intervals) == 0 {
		return nil
	}
	_, err := s.changeRecord(ctx, conn, cfg, func(m *Mark) { m.lose(cfg.Slot, intervals) })
	return err
}

// AcceptLosses records that an operator knows of all intervals that have ended by a time.
func AcceptLosses(ctx context.Context, conn *pgx.Conn, cfg Config, through time.Time) error {
	err := updateRecord(ctx, conn, cfg, func(_ *Publication, m *Mark) error {
		m.addLosses(cfg.Slot, Losses{Accepted: through})
		return nil
	})
	if err != nil {
		return fmt.Errorf("record the accepted loss: %w", err)
	}
	return nil
}

// Outage is what the record knows about a time without a slot that no repair has looked at.
type Outage struct {
	// Interval begins no later than the outage. It ends now, unless Gap is set.
	Interval
	// Gap means that a slot was created without a repair. Events that it has delivered and that were committed up to
	// Before are older than the outage.
	Gap    bool
	Before time.Time
	// Unread means that Before is not known, and not needed: the new slot has delivered nothing.
	Unread bool
	// Continued means that an interrupted repair has already recorded the outage's first part as a loss.
	Continued bool
}

// creationSkew is how long before its recorded time a new slot may have begun.
const creationSkew = 100 * time.Millisecond

// Outage describes the slot's open gap if that was a time without a slot. Otherwise it describes the outage that there
// is if the slot is gone.
func (s State) Outage(cfg Config) Outage {
	return s.outageBy(cfg, s.Publication.record())
}

// outageBy is [State.Outage] according to the record m.
func (s State) outageBy(cfg Config, m Mark) Outage {
	o := s.wholeOutage(cfg, m)
	losses := m.Losses[cfg.Slot]
	// If the last recorded loss follows the slot's present begin, an interrupted repair has recorded a part of this
	// very outage.
	o.Continued = len(losses.Intervals) > 0 && losses.After == m.Slots[cfg.Slot].LSN
	// The outage cannot begin before relay served a table, and what earlier losses cover does not count twice.
	o.From = latest(latest(o.From, m.firstServed()), losses.end())
	return o
}

// wholeOutage returns the time without a slot that no repair has looked at, whatever losses the record m has already.
// Its From is zero if nothing tells when it began.
func (s State) wholeOutage(cfg Config, m Mark) Outage {
	begin := m.Slots[cfg.Slot]
	if begin.withoutSlot() { // a new slot has ended the outage, and the record has that
		before := cmp.Or(begin.GapFrom, begin.At.Add(-creationSkew))
		return Outage{Interval: Interval{From: begin.GapFrom, To: begin.At}, Gap: true, Before: before}
	}
	unrecordedGap := s.pastBy(cfg, m).assess().newGap.rule
	if unrecordedGap != slotRecreated && unrecordedGap != otherCluster {
		return Outage{Interval: Interval{To: s.At}} // no new slot: if the old one is gone, the outage lasts until now
	}
	// A new slot has ended the outage, and no relay has recorded that. So the stream's newest event, if there is one,
	// is the old slot's last one.
	lastDelivered := s.Newest.CommittedAt
	if unrecordedGap == slotRecreated && lastDelivered.IsZero() {
		return Outage{Interval: Interval{To: s.At}, Gap: true, Unread: true}
	}
	return Outage{Interval: Interval{From: lastDelivered, To: s.At}, Gap: true, Before: lastDelivered}
}

// withoutSlot reports whether the begin follows a time without a slot, which no repair has looked at. A gap without a
// reason is that between two slots.
func (b Begin) withoutSlot() bool { return b.open() && (b.Reason == "" || !b.GapFrom.IsZero()) }

// losses reports the intervals that nobody has accepted.
func (j *judge) losses() {
	fix := j.cfg.Command("relay accept") + "  # once the application has made up for them; " + human.AbandonsAll + ", too"
	if j.Slot == nil || j.Slot.Lost() { // nothing can be accepted while events are still committed without a slot
		fix = j.cfg.repair()
	}
	for _, i := range j.Losses(j.cfg).Intervals {
		j.Add(finding.Warn, AboutSlot, finding.EventsMayBeLost, fix,
			"events committed %s may be lost: no slot could deliver them, and %s did not keep its rows", i, j.cfg.TableNames())
	}
}
