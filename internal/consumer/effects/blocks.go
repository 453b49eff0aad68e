package effects

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/relay/relay/internal/consumer/schedule"
	"github.com/relay/relay/stream"
)

// Consumers returns a report without counts, for a caller that compares the stream block by block, with
// [Balance.Tally]. Unlike [Reconcile], it accepts a stream that has no consumer with records.
func Consumers(ctx context.Context, reader *stream.Reader, db *Database) (*Report, error) {
	report, err := consumersOf(ctx, reader, db, Options{})
	if gone, ok := errors.AsType[*GoneError](err); ok {
		return &Report{Gone: gone.Names}, nil
	}
	if errors.Is(err, ErrNoConsumer) {
		return &Report{}, nil
	}
	return report, err
}

// Basis describes what decides which messages are meant for the consumer, and where their records are. It stays the
// same while the consumer merely works.
func (b *Balance) Basis() string {
	var basis strings.Builder
	fmt.Fprintf(&basis, "%q", b.names)
	for _, d := range b.readers {
		// The servers of a cluster can report slightly different times of creation. Rarely, that costs a sweep.
		fmt.Fprintf(&basis, " %q %d %q", d.Name, d.Created().Unix(), d.Subjects())
		for _, f := range d.filters.recorded {
			fmt.Fprintf(&basis, " %q", f.Subjects)
		}
	}
	return basis.String()
}

// Acked returns the sequence up to which each of the JetStream consumers has acked all its messages.
func (b *Balance) Acked() map[string]uint64 {
	acked := map[string]uint64{}
	for _, d := range b.readers {
		acked[d.Name] = d.DoneThrough()
	}
	return acked
}

// Tally compares the messages of one block, which are in stream order. Blocks may come in any order. It looks up only
// the acked messages, and leaves b unchanged.
func (b *Balance) Tally(
	ctx context.Context, db *Database, block schedule.Block, messages []stream.Message,
) (schedule.Tally, error) {
	part := b.from(block.First())
	tally := schedule.Tally{Block: block}
	for i := range messages {
		passed, awaited := part.acks(&messages[i])
		tally.Unacked = tally.Unacked || awaited
		if passed {
			part.take(&messages[i], Committed)
		}
	}
	records, err := db.Records(ctx, part.names, part.pending)
	if err != nil {
		return tally, err
	}
	if _, _, err := part.countPending(ctx, db, records, Options{}); err != nil {
		return tally, err
	}
	tally.Lost = part.Counts[Lost]
	tally.Unknown = part.Counts[Unknown]
	for _, r := range records {
		tally.Recorded = tally.Recorded || r.exists()
		tally.Open = tally.Open || r.State == Waiting || r.State == Dead
		if r.State != Waiting && r.At.After(tally.Newest) { // a held event has the time of its next attempt
			tally.Newest = r.At
		}
	}
	return tally, nil
}

// from returns an empty balance of the same consumer, for the messages from a sequence on.
func (b *Balance) from(sequence uint64) *Balance {
	part := newBalance(b.Name)
	part.names = b.names
	part.hasStart = b.hasStart
	// Without a recorded horizon, only a scan of all records tells a lost event from an unknown one. That is too much
	// for each block, so any record may have been pruned, and all such faults count as unknown.
	part.possible = &Horizon{Before: time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC)}
	for _, d := range b.readers {
		part.readers = append(part.readers, &durable{d.Consumer, d.filters.from(sequence)})
	}
	return part
}

// acks reports whether a JetStream consumer that the message concerns has passed it, and whether one has yet to.
func (b *Balance) acks(m *stream.Message) (passed, awaited bool) {
	for _, d := range b.readers {
		switch {
		case !d.concerns(m):
		case d.ProgressOnAnySubject(m) == stream.Done:
			passed = true
		default:
			awaited = true
		}
	}
	return passed, awaited
}
