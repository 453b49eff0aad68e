package balance

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// unparkTimeout bounds the last write of a repair that has been stopped.
const unparkTimeout = 5 * time.Second

// receiptsTimeout outlasts a restart of PostgreSQL or of a pooler, or a burst that takes all connections.
const receiptsTimeout = 30 * time.Second

// send stores the chosen events, and writes their receipts. All of them committed before the LSN before, which goes
// with origin into the positions of their messages.
//
// If the comparison gives way meanwhile, only the supply ends. The events that were read are still stored, however long
// NATS takes, because an event without its receipt would be sent again once a consumer has removed its message.
func (r *Repair) send(
	ctx context.Context, conn *pgx.Conn, c *comparison, s *outgoing, origin outbox.Origin, before pglogrepl.LSN,
) error {
	if s.events.Len() == 0 {
		return nil
	}
	plan := c.plan(s)
	r.checkOrder(plan)
	events := newSupply(c, s)
	recorder := c.NewRecorder()
	stopRecorder := recorder.Start(ctx, r.Log)
	defer stopRecorder()
	acked := &ackedEvents{from: c, recorder: recorder, began: time.Now()}
	p := publisher.New(publisher.Config{
		Conn: r.NATS, Stream: r.Stream, Template: r.Subject, Fence: r.Fence,
		Stored: acked.stored, Duplicate: acked.duplicate, AckTimeout: limits.Of(ctx).RepairAck,
	}, r.Log)
	defer p.Close()

	errStore := p.Store(ctx, publisher.Supply{
		Origin: origin, Before: before, Behind: c.ReadThrough(), Created: c.Observed.Created,
		Paused: r.Paused, Next: events.next,
		Doubtful: func() bool { return events.last.doubtful },
		Passed:   func(*outbox.PoisonError) {}, // the comparison after this names the event
		Yield:    func(ctx context.Context) error { return yield(ctx, conn, r.Slot.Slot) },
	})
	if errStore == nil {
		acked.count = events.read // all that were read, including the poison events that were passed
		errStore = c.awaitReceipts(ctx, recorder)
	}
	// Also after an error, the events that were stored are unparked, taken off the plan, and counted.
	errUnpark := r.unpark(ctx, conn, acked.toUnpark)
	errRemember := r.rememberUnsent(s, acked.count)
	counts := p.Counts()
	sent := counts.Published + counts.Skipped // an ack can get lost when the relay stores events in between
	r.sending.add(plan, sent, c.doubts.MayRepeat(events.unknown, counts.Duplicates))
	if err := cmp.Or(errStore, errUnpark, errRemember, events.interrupted); err != nil {
		return r.sending.stopped(err)
	}
	return nil
}

// ackedEvents follows the events of one send as the publisher reports them, and passes them to the recorder.
type ackedEvents struct {
	from     *comparison
	recorder *ledger.Recorder
	began    time.Time // when the sending began

	count    uint64   // the events are stored in their order, so these are the first ones
	toUnpark []string // the ids of the parked ones that get no receipt
}

func (a *ackedEvents) duplicate(ev *outbox.Event, in *stream.State, sequence uint64) {
	a.count++
	a.recorder.Duplicate(ev, in, sequence)
}

// stored counts an event that the stream has stored, and hands the recorder its receipt.
func (a *ackedEvents) stored(ev *outbox.Event, in *stream.State, sequence uint64) {
	a.count++
	sent := *ev
	// The receipt gets the time at which the sending began, because the message's age counts from about then. With the
	// time of its ack, the message would seem too young to have expired.
	sent.CommitTime = a.began
	a.recorder.Stored(&sent, in, sequence)
	// Without a receipt, only the list of parked ids can tell the next repair not to send the event again.
	if !a.from.hasLedger() && a.from.parkedAlone[stream.KeyOf(ev.ID)] {
		a.toUnpark = append(a.toUnpark, ev.ID)
	}
}

// awaitReceipts waits until the recorder has written the receipts, for which it may need a free connection. Once a
// consumer has removed a message, only its receipt shows that it was sent.
//
// While the snapshot lasts the wait is limited, because the snapshot may have the connection that the recorder needs.
// Reaching the limit is no error: the recorder warns of the receipts that it gives up. If the snapshot has given way to
// a migration, there is no limit, because the next attempt would send the events without a receipt again.
func (c *comparison) awaitReceipts(ctx context.Context, recorder *ledger.Recorder) error {
	limited, cancel := context.WithTimeout(ctx, receiptsTimeout)
	defer cancel()
	if recorder.AwaitWritten(limited) == nil {
		return nil
	}
	if c.Rows.Interrupted() != nil {
		return recorder.AwaitWritten(ctx)
	}
	return ctx.Err()
}

// unpark takes the ids of sent events off the parked list, even if ctx has ended, as after a signal. Without a ledger,
// only that keeps the next repair from sending them again.
func (r *Repair) unpark(ctx context.Context, conn *pgx.Conn, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), unparkTimeout)
		defer cancel()
	}
	return slot.Unpark(ctx, conn, r.Slot, ids)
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
