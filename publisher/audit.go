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

// claim says that an event is stored at a sequence, which the ack of its batch does not prove.
//
// Inside a batch the server silently skips a duplicate id, before it checks the expected sequence. Normally the next
// message is then refused. But if another writer's message has taken just that sequence, the rest of the batch fits, and
// the ack is the predicted one. Only reading the sequence back shows the difference.
type claim struct {
	seq   uint64
	id    string
	event identity
}

func claimOf(m *stream.Message) claim { return claim{m.Sequence, m.EventID, identityIn(m)} }

// auditScope decides which messages of a batch are read back: reading all of a backlog would cost more than publishing it.
//
// Whatever is stored while nothing is in flight takes the sequence of the next message, so that one is always read. To take
// another one, a writer must interleave with the batch. Those are read while there are signs of such a writer, and
// otherwise as far as a budget allows.
type auditScope struct {
	contended int       // so many messages are read whatever the budget
	renewal   time.Time // of the budget
	budget    int
}

const (
	// contendedFor messages are read after a duplicate or an unexpected sequence: all of them beside a busy writer, while
	// a rare one costs about as much as the pause that it causes anyway.
	contendedFor = 2048
	auditBudget  = 128 << 10 // bytes a second, as outbox.Event.Size counts them
	auditors     = 128       // concurrent requests
)

// covers reports whether a message of this size is read back. A backlog of pending bytes does not draw on the budget.
func (a *auditScope) covers(size, pending int, now time.Time) bool {
	if a.contended > 0 {
		a.contended--
		return true
	}
	if now.After(a.renewal) {
		a.budget, a.renewal = auditBudget, now.Add(time.Second)
	}
	if pending > a.budget {
		return false
	}
	a.budget -= size
	return true
}

// prove acks the placed messages once their claims hold. The loop sends on during an audit, of which one runs at a time.
func (b *batches) prove() {
	placed := b.placed.Load()
	if b.auditing.Load() || placed == b.acked.Load() {
		return
	}
	n := sort.Search(len(b.claims), func(i int) bool { return b.claims[i].seq > b.base+placed })
	if n == 0 {
		b.ack(placed)
		return
	}
	claims := slices.Clone(b.claims[:n])
	b.claims = slices.Delete(b.claims, 0, n)
	b.auditing.Store(true)
	b.spawn(func(ctx context.Context) {
		b.audit(ctx, claims)
		b.ack(placed)
		b.auditing.Store(false)
		b.wake()
	})
}

// audit fails the epoch unless all claims hold. A message that the stream has removed counts as stored, as it does after
// a duplicate ack.
func (e *epoch) audit(ctx context.Context, claims []claim) {
	var readers sync.WaitGroup
	for first := range min(len(claims), auditors) {
		readers.Go(func() {
			for i := first; i < len(claims) && e.failed.Load() == nil; i += auditors {
				if failure := claims[i].check(ctx, e.reader); failure != nil {
					e.fail(failure)
				}
				e.reports.Add(1)
			}
		})
	}
	readers.Wait()
}

func (c claim) check(ctx context.Context, r *stream.Reader) *EpochError {
	m, err := r.At(ctx, c.seq)
	switch {
	case errors.Is(err, stream.ErrNoMessage):
	case errors.Is(err, stream.ErrNoPermission):
		return &EpochError{Code: finding.Permission, Text: err.Error(), cause: err}
	case err != nil:
		return &EpochError{Code: finding.Timeout, Text: "an acked batch could not be read back: " + err.Error(), cause: err}
	case claimOf(&m) != c:
		return &EpochError{
			Code: finding.Sequence,
			Text: fmt.Sprintf("the server skipped event %q as a duplicate, and another message has its sequence %d", c.id, c.seq),
		}
	}
	return nil
}
