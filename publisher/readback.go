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

// placement says that an event is stored at a sequence, which the ack of its batch does not prove.
//
// Inside a batch the server silently skips a duplicate id, before it checks the expected sequence. Normally the next
// message is then refused. But if another writer's message has taken just that sequence, the rest of the batch fits,
// and the ack is the predicted one. Only reading the sequence back shows the difference.
type placement struct {
	seq   uint64
	id    string
	event identity
}

func placementOf(m *stream.Message) placement { return placement{m.Sequence, m.EventID, identityIn(m)} }

// readBackScope decides which messages of a batch are read back: reading all of a backlog would cost more than publishing
// it.
//
// Whatever is stored while nothing is in flight takes the sequence of the next message, so that one is always read. To
// take another one, a writer must interleave with the batch. Those are read while there are signs of such a writer, and
// otherwise as far as a budget allows.
type readBackScope struct {
	contended int       // so many messages are read whatever the budget
	renewal   time.Time // of the budget
	budget    int
}

const (
	// contendedFor messages are read after a duplicate or an unexpected sequence: all of them beside a busy writer,
	// while a rare one costs about as much as the pause that it causes anyway.
	contendedFor     = 2048
	readBackBudget   = 128 << 10 // bytes a second, as outbox.Event.Size counts them
	readBackRequests = 128       // concurrent requests
)

// covers reports whether a message of this size is read back, and charges it to the budget unless the stream is
// contended. pending is the bytes in the window. If they exceed what is left of the budget, relay has a backlog, and
// spends nothing on it.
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

// deferral is a read-back that has left placements unread.
type deferral struct {
	readBack
	placed uint64
}

// prove acks the placed messages once their placements hold, or have become [doubts]. The loop sends on during a read-back, of
// which one runs at a time.
func (b *batches) prove() {
	if d := b.deferred.Swap(nil); d != nil {
		b.takeDeferral(d)
	}
	placed := b.placed.Load()
	if b.readingBack.Load() || placed == b.acked.Load() {
		return
	}
	lastPlaced := b.base + placed // as a sequence of the stream
	n := sort.Search(len(b.placements), func(i int) bool { return b.placements[i].seq > lastPlaced })
	if n == 0 {
		b.ack(placed)
		return
	}
	placements := slices.Clone(b.placements[:n])
	b.placements = slices.Delete(b.placements, 0, n)
	if b.doubts.any() { // earlier placements still wait for the API, and these join them
		b.doubts.unread = append(b.doubts.unread, placements...)
		b.ack(placed)
		return
	}
	b.readingBack.Store(true)
	b.spawn(func(ctx context.Context) { b.readBackAndAck(ctx, placements, placed) })
}

// takeDeferral ends a read-back to which JetStream's API has not answered. Its messages count as acked, so that
// publishing goes on, and the placements that it could not read become [doubts].
func (b *batches) takeDeferral(d *deferral) {
	b.doubts.unread = append(b.doubts.unread, d.unread...)
	b.doubts.cause = d.failure
	b.ack(d.placed)
	b.readingBack.Store(false)
}

// readBackAndAck reads placements back beside the loop, and acks the messages up to placed if all hold. If JetStream's API does not
// answer and read-backs may be deferred, it leaves the result to prove, since only the loop may touch the doubts.
func (b *batches) readBackAndAck(ctx context.Context, placements []placement, placed uint64) {
	defer b.wake()
	result := b.readBack(ctx, placements, b.deferAfter)
	switch {
	case result.failure == nil:
		b.ack(placed)
	case b.deferAfter > 0 && result.failure.Code == finding.Timeout && !b.link.nc.IsClosed():
		b.deferred.Store(&deferral{result, placed})
		return // readingBack stays set until prove has taken the deferral
	default:
		b.fail(result.failure)
	}
	b.readingBack.Store(false)
}

// readBack is the result of reading placements back. A message that the stream has removed counts as stored, as it does
// after a duplicate ack.
type readBack struct {
	read    int // placements
	unread  []placement
	refuted []refutation
	void    bool        // the stream no longer has the history of the placements
	failure *EpochError // nil if all placements hold
}

// readBack reads the placements' messages, and stops at the first that cannot be read. patience limits each request, unless
// it is 0.
func (e *epoch) readBack(ctx context.Context, placements []placement, patience time.Duration) (result readBack) {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	found := make([]placement, len(placements))
	var readers sync.WaitGroup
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
	for i, pl := range placements {
		switch found[i] {
		case placement{}: // its read has failed, or was not begun
			result.unread = append(result.unread, pl)
		case pl:
			result.read++
		default:
			result.refuted = append(result.refuted, refutation{pl, found[i].id == pl.id})
		}
	}
	result.failure = result.explain(context.Cause(ctx))
	return result
}

// explain returns why not all placements hold. err is that of the first read that has failed.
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

// find returns the placement of the message at the placement's sequence, and the placement itself if the stream has removed that.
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
