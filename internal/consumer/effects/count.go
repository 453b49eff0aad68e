package effects

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/relay/relay/stream"
)

// take keeps a message for settle if it concerns the consumer. A message that matches a filter but precedes the
// consumer's start is only counted.
func (b *Balance) take(m *stream.Message, t Transaction) {
	switch {
	case slices.ContainsFunc(b.readers, func(d *durable) bool { return d.concerns(m) }):
		b.pending = append(b.pending, *m)
		b.transactions = append(b.transactions, t)
		b.noteSource(m)
	case slices.ContainsFunc(b.readers, func(d *durable) bool { return d.filters.concerns(m) }):
		b.BeforeStart++
	}
}

// concerns reports whether a message can have been delivered to the consumer, or can still be.
func (d *durable) concerns(m *stream.Message) bool {
	return d.filters.concerns(m) && d.ProgressOnAnySubject(m) != stream.BeganLater && !d.MayHaveSkipped(m)
}

// progress returns the best reach of a message among the balance's JetStream consumers, that is, how surely a filter
// let it through, and whether a consumer that may have got it has acked it. It must get the messages in stream order,
// because it advances through each consumer's history of filters.
//
// The reaches rise from filtered through perhaps to meant. hasRecord means that the database has a record of m.
func (b *Balance) progress(m *stream.Message, hasRecord bool) (best reach, acked bool) {
	for _, d := range b.readers {
		if !d.concerns(m) {
			continue
		}
		r := d.filters.reach(m, hasRecord)
		passed := d.ProgressOnAnySubject(m) == stream.Done
		if r == filtered && !passed && d.Behind > 0 { // it may be in the backlog, which the present filter serves
			r = meant
		}
		best = max(best, r)
		mayHaveGot := r == perhaps || r == meant
		acked = acked || passed && mayHaveGot
	}
	return best, acked
}

// mayBeginAfter reports whether each JetStream consumer that a message concerns may have begun behind it. The first
// record cannot show where it has begun, because a restore removes that record, too.
func (b *Balance) mayBeginAfter(m *stream.Message) bool {
	beganBefore := func(d *durable) bool { return d.concerns(m) && !d.MayBeginAfter(m) }
	return !b.hasStart && !slices.ContainsFunc(b.readers, beganBefore)
}

// settle looks the pending messages up in the database, and counts each by its state. With Options.Redeliver it also
// discards the rolled-back events and redelivers the lost ones. If it succeeds, no message is pending afterwards.
func (b *Balance) settle(ctx context.Context, reader *stream.Reader, db *Database, o Options) error {
	records, err := db.Records(ctx, b.names, b.pending)
	if err != nil {
		return err
	}
	toRedeliver, toDiscard, err := b.countPending(ctx, db, records, o)
	if err != nil {
		return err
	}
	discarded, err := db.discardRolledBack(ctx, b.Name, toDiscard)
	if err != nil {
		return fmt.Errorf("discard the rolled-back events of consumer %q: %w", b.Name, err)
	}
	b.Discarded += discarded
	b.pending = b.pending[:0]
	b.transactions = b.transactions[:0]
	return b.redeliver(ctx, reader, db, toRedeliver)
}

// countPending finds the state of each pending message, given its record, and counts it. It returns the lost
// messages and the rolled-back ones, as far as the options allow changing them.
func (b *Balance) countPending(
	ctx context.Context, db *Database, records []Record, o Options,
) (toRedeliver []stream.Message, toDiscard []*stream.Message, err error) {
	// The horizon is read only if a message needs it, and after the records, since Prune raises it before it deletes.
	horizon := sync.OnceValues(func() (*Horizon, error) { return b.horizon(ctx, db, o) })
	for i, record := range records {
		m := &b.pending[i]
		transaction := b.transactions[i]
		if transaction != Undone {
			b.rolledBackRanges.exclude(m) // a range for --rolled-back must not cover it
		}
		reach, acked := b.progress(m, record.exists())
		var state State
		switch {
		case record.exists():
			state = record.State
		case reach == outside: // it was never meant for this consumer
			continue
		case acked && b.mayBeginAfter(m):
			b.BeforeStart++
			continue
		case reach == filtered:
			state = Filtered
		default:
			h, err := horizon()
			if err != nil {
				return nil, nil, fmt.Errorf("find how far consumer %q has pruned: %w", b.Name, err)
			}
			state = judge(record, acked, m, *h, transaction)
		}
		b.count(db, m, state, reach, transaction)
		if state == Lost && o.mayChange(m) {
			toRedeliver = append(toRedeliver, *m)
		}
		if state == RolledBack && o.mayChange(m) {
			toDiscard = append(toDiscard, m)
		}
	}
	return toRedeliver, toDiscard, nil
}

// count adds a message to the number of its state, and to the details on lost, unknown and rolled-back events.
func (b *Balance) count(db *Database, m *stream.Message, state State, r reach, t Transaction) {
	b.Counts[state]++
	if (state == Lost || state == Unknown) && len(b.Examples[state]) < examples {
		b.Examples[state] = append(b.Examples[state], cmp.Or(m.EventID, db.unnamedID(m)))
	}
	if state == RolledBack {
		b.LastToChange = m.Sequence
		b.rolledBackRanges.include(m)
	}
	if state == Lost {
		b.countLost(m, r, t)
	}
}

// countLost adds a lost message to the details on lost events. Without its row, verify cannot tell whether the event
// was rolled back: the evidence may have ended, --since may hide it, a new row may have the id, or another slot may
// have sent the event.
func (b *Balance) countLost(m *stream.Message, r reach, t Transaction) {
	b.LastToChange = m.Sequence
	if t == NotFound {
		b.WithoutRow++
	}
	if r == perhaps {
		b.FilterUnknown++
	}
	listed := b.LostBySubject[m.Subject] > 0
	roomForMore := len(b.LostBySubject) < subjects
	if listed || roomForMore {
		b.LostBySubject[m.Subject]++
	}
}

// horizon returns how far the consumer's records may have been pruned: as the options say, or else as inbox.Prune has
// recorded, or else as far as the oldest record allows.
func (b *Balance) horizon(ctx context.Context, db *Database, o Options) (*Horizon, error) {
	if o.Horizon != nil {
		return o.Horizon, nil
	}
	h, err := db.recordedHorizon(ctx, b.names)
	if err != nil || h.Certain {
		return &h, err
	}
	if b.possible == nil {
		h, err = db.possibleHorizon(ctx, b.names)
		b.possible = &h
	}
	return b.possible, err
}
