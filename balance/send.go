package balance

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// send stores the selected events, and writes their receipts. They committed before an LSN.
func (r *Repair) send(ctx context.Context, conn *pgx.Conn, c *comparison, s *outgoing, origin outbox.Origin, before pglogrepl.LSN) error {
	total := uint64(s.events.Len())
	if total == 0 {
		return nil
	}
	reader, err := c.Rows.NewEventReader()
	if err != nil {
		return err
	}
	defer reader.Close()
	recorder := c.NewRecorder()
	defer recorder.Start(ctx, r.Log)()
	began, unparked := time.Now(), []string(nil)
	stored := func(ev *outbox.Event, in *stream.State, sequence uint64) {
		sent := *ev
		sent.CommitTime = began // its age counts from here; by the time of its ack it would seem too young to have expired
		recorder.Stored(&sent, in, sequence)
		// Without a receipt, only the list of parked ids can tell the next repair not to send the event again.
		if c.NoLedger != nil && c.parkedAlone[stream.KeyOf(ev.ID)] {
			unparked = append(unparked, ev.ID)
		}
	}
	p := publisher.New(publisher.Config{
		Conn: r.NATS, Stream: r.Stream, Template: r.Subject, Fence: r.Fence, Stored: stored, Duplicate: recorder.Duplicate,
	}, r.Log)
	defer p.Close()

	sorted, batch, read := s.events.Sorted(), make([]event, 0, rowset.FetchRows), uint64(0)
	doubtful := false
	next := func(ctx context.Context, ev *outbox.Event) (bool, error) {
		i, _, more, err := reader.Next(ev)
		for err == nil && !more && sorted.Peek() != nil {
			batch = sorted.Fill(batch)
			rows := make([]rowset.Row, len(batch))
			for i, e := range batch {
				rows[i] = e.row
			}
			reader.Ask(ctx, rows)
			i, _, more, err = reader.Next(ev)
		}
		if err != nil || !more {
			return false, cmp.Or(err, sorted.Err())
		}
		now := c.Rows.Now.UnixMicro()
		ev.CommitTime = time.UnixMicro(min(cmp.Or(batch[i].committed, batch[i].row.Created, now), now))
		read, doubtful = read+1, batch[i].doubtful
		c.Progress.Count("sending the missing events", read, total)
		return true, nil
	}
	err = p.Store(ctx, publisher.Supply{
		Origin: origin, Before: before, Behind: c.ReadThrough(), Created: c.Observed.Created, Paused: r.Paused, Next: next,
		Doubtful: func() bool { return doubtful },
		Passed:   func(*outbox.PoisonError) {}, // the comparison after this names the event
		Yield:    func(ctx context.Context) error { return yield(ctx, conn, r.Slot.Slot) },
	})
	if len(unparked) > 0 {
		err = cmp.Or(err, slot.Unpark(ctx, conn, r.Slot, unparked))
	}
	counts := p.Counts()
	n := counts.Published + counts.Skipped // an ack can get lost when the relay stores events in between
	r.repeated += c.doubts.MayRepeat(s.counts[verdict.Unknown], counts.Duplicates)
	if r.sent += n; err != nil {
		return &StoppedError{Sent: n, Of: total, Err: err}
	}
	return nil
}

// StoppedError means that a repair has sent only a part of the missing events.
type StoppedError struct {
	Sent, Of uint64
	Err      error
}

func (e *StoppedError) Error() string {
	return fmt.Sprintf("%d of %d missing events were sent: %s", e.Sent, e.Of, e.Err)
}

// Unwrap returns the cause.
func (e *StoppedError) Unwrap() error { return e.Err }
