package publisher

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/stream"
)

// placement says that an event is stored at a sequence, which the ack of its batch does not prove. It holds if a
// read-back, a request for the message at that sequence, finds the event.
//
// Inside a batch the server silently skips a duplicate id, before it checks the expected sequence. Normally the next
// message is then refused. But if another writer's message has taken just that sequence, the rest of the batch fits,
// and the ack is the predicted one. Only reading the sequence back shows the difference.
//
// For example, relay sends A, B and C for the sequences 11 to 13. Another writer stores a message with B's id at 12.
// The server skips B, stores C, and acks 13.
type placement struct {
	seq   uint64
	id    string
	event identity
}

func placementOf(m *stream.Message) placement { return placement{m.Sequence, m.EventID, identityIn(m)} }

// readBackScope decides which messages of a batch are read back: reading all of a backlog would cost more than
// publishing it.
//
// Whatever is stored while nothing is in flight takes the sequence of the next message, so that one is always read. To
// take another one, a writer must interleave with the batch. Those are read while there are signs of such a writer, and
// otherwise as far as a budget allows.
type readBackScope struct {
	contended int       // so many further messages are read whatever the budget; Publisher.abort sets it
	renewal   time.Time // when the budget is next refilled
	budget    int       // bytes that may still be read back until then
}

const (
	// contendedFor messages are read after a duplicate or an unexpected sequence: all of them beside a busy writer,
	// while a rare one costs about as much as the pause that it causes anyway.
	contendedFor     = 2048
	readBackBudget   = 128 << 10 // bytes a second, as outbox.Event.Size counts them
	readBackRequests = 128       // concurrent requests
)

// covers decides whether a message of a batch, of this size, is to be read back. After signs of another writer the next
// s.contended messages all are. Otherwise each is charged to a budget of bytes, which is refilled every second. pending
// is the bytes in the window. If they exceed what is left of the budget, relay has a backlog, and spends nothing on it.
func (s *readBackScope) covers(size, pending int, now time.Time) bool {
	if s.contended > 0 {
		s.contended--
		return true
	}
	if now.After(s.renewal) {
		s.budget = readBackBudget
		s.renewal = now.Add(time.Second)
	}
	if pending > s.budget {
		return false
	}
	s.budget -= size
	return true
}

// deferral is the result of a read-back to which JetStream's API has not answered, on its way to the loop.
type deferral struct {
	readBack
	placed uint64 // the read-back was to ack the epoch's messages up to this number
}

// prove counts the placed messages as stored (b.ack). Messages are placed once the ack of their batch, or a read of the
// stream's last message, has shown the last of them at its predicted sequence. The server may still have skipped an
// earlier one as a duplicate. So those in b.placements are read back first, beside the loop, which sends on meanwhile.
// One read-back runs at a time.
//
// While JetStream's API does not answer, the messages count without a read-back. Their placements then become [doubts],
// which keep the events from being confirmed until they are read.
func (b *batches) prove() {
	if d := b.deferred.Swap(nil); d != nil { // the last read-back got no answer
		b.takeDeferral(d)
	}
	placed := b.placed.Load()
	if b.readingBack.Load() || placed == b.acked.Load() { // a read-back runs, or no message waits for one
		return
	}
	placements := b.takePlacements(b.base + placed)
	switch {
	case len(placements) == 0: // none of the placed messages is to be read back
		b.ack(placed)
	case b.doubts.any(): // earlier placements still wait for the API, and these join them
		b.doubts.unread = append(b.doubts.unread, placements...)
		b.ack(placed)
	default:
		b.readingBack.Store(true)
		b.spawn(func(ctx context.Context) { b.readBackAndAck(ctx, placements, placed) })
	}
}

// takePlacements removes the placements up to a sequence from those that wait for a read-back, and returns them.
func (b *batches) takePlacements(lastSeq uint64) []placement {
	n := sort.Search(len(b.placements), func(i int) bool { return b.placements[i].seq > lastSeq })
	if n == 0 {
		return nil
	}
	taken := slices.Clone(b.placements[:n])
	b.placements = slices.Delete(b.placements, 0, n)
	return taken
}

// takeDeferral ends a read-back to which JetStream's API has not answered. Its messages count as acked, so that
// publishing goes on, and the placements that it could not read become [doubts].
func (b *batches) takeDeferral(d *deferral) {
	b.doubts.unread = append(b.doubts.unread, d.unread...)
	b.doubts.cause = d.failure
	b.ack(d.placed)
	b.readingBack.Store(false)
}

// readBackAndAck reads placements back, beside the loop. If each event is at its sequence, it counts the epoch's
// messages up to number placed as stored, and otherwise fails the epoch. The exception is an API that does not answer,
// if read-backs may be deferred: then it leaves the result in b.deferred for prove, since only the loop may touch the
// doubts.
func (b *batches) readBackAndAck(ctx context.Context, placements []placement, placed uint64) {
	defer b.wake()
	result := b.readBack(ctx, placements, b.deferAfter)
	switch {
	case result.failure == nil:
		b.ack(placed)
	case b.deferAfter > 0 && result.failure.Code == finding.Timeout && !b.link.nc.IsClosed():
		b.deferred.Store(&deferral{readBack: result, placed: placed})
		return // readingBack stays set until prove has taken the deferral
	default:
		b.fail(result.failure)
	}
	b.readingBack.Store(false)
}

// readBack is the result of reading placements back. A message that the stream has removed counts as stored, as it does
// after a duplicate ack.
type readBack struct {
	read    int          // placements that hold
	unread  []placement  // whose messages could not be read
	refuted []refutation // whose sequences have other messages
	void    bool         // the stream no longer has the history of the placements
	failure *EpochError  // nil if all placements hold
}

// readBack checks that the stream has each placement's event at its sequence. It sorts the placements into read (the
// event is there), refuted (another message is) and unread. patience limits each request, unless it is 0.
func (e *epoch) readBack(ctx context.Context, placements []placement, patience time.Duration) (result readBack) {
	found, err := e.findAll(ctx, placements, patience)
	for i, pl := range placements {
		switch found[i] {
		case placement{}: // its read has failed, or was not begun
			result.unread = append(result.unread, pl)
		case pl:
			result.read++
		default:
			result.refuted = append(result.refuted, refutation{placement: pl, sameID: found[i].id == pl.id})
		}
	}
	result.failure = result.explain(err)
	return result
}

// findAll returns what the stream has at each placement's sequence, by concurrent requests. The first failed request
// stops the others: findAll returns its error, and the zero placement for each sequence that was not read.
func (e *epoch) findAll(ctx context.Context, placements []placement, patience time.Duration) ([]placement, error) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	found := make([]placement, len(placements))
	var readers sync.WaitGroup
	// The readers share the placements in turn: with 128 readers, the first takes those at 0, 128, 256 and so on.
	for first := range min(len(placements), readBackRequests) {
		readers.Go(func() {
			for i := first; i < len(placements) && ctx.Err() == nil; i += readBackRequests {
				var err error
				if found[i], err = placements[i].find(ctx, e.reader, patience); err != nil {
					stop(err)
				}
				e.reports.Add(1)
			}
		})
	}
	readers.Wait()
	return found, context.Cause(ctx)
}

// explain returns the failure of a read-back, or nil if every event was found at its sequence. A sequence that has
// another message (refuted) goes before one that could not be read (unread). err is that of the first read that has
// failed, and is set whenever a placement is unread.
func (r *readBack) explain(err error) *EpochError {
	switch {
	case len(r.refuted) > 0:
		pl := r.refuted[0]
		return &EpochError{
			Code: finding.Sequence,
			Text: fmt.Sprintf("the server skipped event %q as a duplicate, and another message has its sequence %d", pl.id, pl.seq),
		}
	case len(r.unread) == 0:
		return nil
	case errors.Is(err, stream.ErrNoPermission):
		return &EpochError{Code: finding.Permission, Text: err.Error(), cause: err}
	}
	return &EpochError{Code: finding.Timeout, Text: "an acked batch could not be read back: " + err.Error(), cause: err}
}

// find returns what the stream has at the placement's sequence. A message that the stream has removed counts as stored,
// so for such a message find returns the placement itself.
func (pl placement) find(ctx context.Context, r *stream.Reader, patience time.Duration) (placement, error) {
	if patience > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, patience)
		defer cancel()
	}
	switch m, err := r.At(ctx, pl.seq); {
	case errors.Is(err, stream.ErrNoMessage):
		return pl, nil
	case err != nil:
		return placement{}, err
	default:
		return placementOf(&m), nil
	}
}
