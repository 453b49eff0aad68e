package inbox

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxdb"
)

// workers handle the events of some lanes, in batches. It is safe for concurrent use.
type workers struct {
	*runner
	lanes  *lanes
	origin origin
}

// origin is what the workers need of whoever fills their lanes: a session, or the server of inbox_held.
type origin interface {
	// ack reports that events are recorded in the database.
	ack(ctx context.Context, batch []*delivery)
	// replaced reports whether another process is known to get the events now.
	replaced(ctx context.Context) bool
	// deliveredBy returns the JetStream consumer of the events, or nil if they may have come from any.
	deliveredBy() *jetstream.ConsumerInfo
}

// startWorkers has the events of the lanes handled until stopWorkers. The channel is closed when the last handler has
// returned.
func (w *workers) startWorkers(ctx context.Context) (finished <-chan struct{}) {
	handling, release := w.handling(ctx)
	var running sync.WaitGroup
	for range w.Concurrency {
		running.Go(func() { w.worker(handling) })
	}
	done := make(chan struct{})
	w.handlers.Go(func() {
		running.Wait()
		release()
		close(done)
	})
	return done
}

// stopWorkers lets no more work begin, and returns the events that were not handed out.
func (w *workers) stopWorkers() (idle []*delivery) {
	close(w.ending)
	return w.lanes.stop()
}

// worker handles batches until the lanes stop. ctx bounds its transactions.
func (w *workers) worker(ctx context.Context) {
	for {
		batch := w.lanes.take(w.Batch)
		if batch == nil || !w.takeSlot() {
			return
		}
		w.work(ctx, batch, map[string]bool{})
		w.freeSlot()
		if batch[0].fromHeld() { // their queues may have more
			w.wakeHeld()
		}
	}
}

// work handles a batch in one transaction, and acks it. If that fails, it splits the batch and works on the parts,
// until the failing event is alone. givenUp collects the lanes that this worker no longer has, because an event was put
// back or held with all behind it; the remaining parts skip their events.
func (w *workers) work(ctx context.Context, batch []*delivery, givenUp map[string]bool) {
	batch = slices.DeleteFunc(slices.Clone(batch), func(d *delivery) bool { return givenUp[d.lane] })
	if len(batch) == 0 {
		return
	}
	began := time.Now()
	err := w.process(ctx, batch)
	held, isHeld := errors.AsType[heldError](err)
	switch {
	case err == nil:
		w.succeeded(ctx, batch...)
		w.lanes.done(batch...)
	case isHeld: // the held aggregates move to inbox_held, and the rest of the batch is tried again
		for _, d := range batch {
			if held[d.AggregateID] && !givenUp[d.lane] {
				givenUp[d.lane] = true
				w.hold(ctx, d, 0)
			}
		}
		w.work(ctx, batch, givenUp)
	case batch[0].buried: // its handler has committed and then failed, so it is in inbox_dead already
		batch[0].attempts++
		w.finishDead(batch[0], err)
	case len(batch) == 1:
		dead := w.failed(ctx, batch[0], err, began)
		givenUp[batch[0].lane] = !dead
	default:
		for part := range slices.Chunk(batch, w.partSize(len(batch), err)) {
			w.work(ctx, part, givenUp)
		}
	}
}

// partSize reports a batch that has failed, and returns the size of its parts. Halving saves calls of HandleBatch, but
// would call Handle again and again for the events before the failing one.
func (w *workers) partSize(events int, reason error) int {
	const deadlock = "40P01"
	switch {
	case errors.Is(reason, errHandlerEnded):
		w.repeatedLog().Warn("a handler has committed or rolled back, so its batch is handled one event at a time: leave both to inbox.Run", "events", events)
		return 1
	case inboxdb.SQLState(reason) == deadlock:
		w.repeatedLog().Warn("a batch was in a deadlock, which stalls it for deadlock_timeout: lock shared rows in one order, or lower Batch or Concurrency",
			"events", events, "reason", reason)
	default:
		w.Log.Debug("a batch failed, handling it in parts", "events", events, "reason", reason)
	}
	if w.HandleBatch == nil {
		return 1
	}
	return (events + 1) / 2
}

// failed decides what follows the failed attempt of a single event: another attempt after a pause, or a dead letter. It
// reports whether the event is dead, so that its lane goes on. began is when the attempt began.
func (w *workers) failed(ctx context.Context, d *delivery, err error, began time.Time) (dead bool) {
	lost, isLost := errors.AsType[*inboxdb.LostError](err)
	switch {
	// In the first four cases the event is not at fault, and the attempt does not count (I20).
	case ctx.Err() != nil:
		w.lanes.retry(d, 0)
	case isLost && (w.awaitDatabase(ctx, lost, began) || w.origin.replaced(ctx)):
		w.lanes.retry(d, serverFirstPause)
	case w.db.PoolerFault(err):
		w.failureLog(d, err).Error(poolerText, "reason", err)
		w.lanes.retry(d, w.nextPause(d))
	case errors.Is(err, errEarly):
		w.lanes.retry(d, w.nextPause(d))

	case refusedByInbox(err):
		return w.setAside(ctx, d, err)
	case w.failsForGood(d, err):
		d.attempts++
		return w.setAside(ctx, d, err)
	default:
		d.attempts++
		w.retryLater(ctx, d, err)
	}
	return false
}

// refusedByInbox reports whether the inbox has refused an event for its id or its number. Trying again changes nothing.
func refusedByInbox(err error) bool {
	return errors.Is(err, errNoID) || errors.As(err, new(*GapError)) || errors.As(err, new(*collisionError))
}

// failsForGood reports whether the attempt that has just failed, and is not counted yet, was the event's last one.
func (w *workers) failsForGood(d *delivery, err error) bool {
	lastAttempt := d.attempts+1 >= w.Attempts
	// hopeless must be asked on the last attempt too: it then ends the wait of the other events without a handler.
	if errors.Is(err, errNoHandler) && w.unhandled.hopeless(&d.Message, w.origin.deliveredBy(), lastAttempt) {
		return true
	}
	return errors.Is(err, ErrPermanent) || lastAttempt
}

// retryLater reports a failed attempt, and lets the event wait for the next one, in inbox_held or in its lane.
func (w *workers) retryLater(ctx context.Context, d *delivery, reason error) {
	pause := w.nextPause(d)
	w.Observe(d.Message, Failed)
	d.awaitsHandler.Store(errors.Is(reason, errNoHandler))
	w.logRetry(d, reason, pause)
	if w.waitsInTable(d) {
		w.hold(ctx, d, pause)
	} else {
		w.lanes.retry(d, pause)
	}
}

func (w *workers) logRetry(d *delivery, reason error, pause time.Duration) {
	log := w.failureLog(d, reason)
	if errors.Is(reason, errNoHandler) {
		reason = errAwaitsHandler
	}
	log.Warn("an event failed, trying again", "reason", reason, "attempt", d.attempts, "pause", pause)
}

// setAside moves an event to inbox_dead, and reports whether that worked. If not, the event is tried again.
func (w *workers) setAside(ctx context.Context, d *delivery, reason error) bool {
	outcome, err := w.bury(ctx, d, reason)
	if err != nil {
		pause := w.nextPause(d)
		w.Observe(d.Message, Failed)
		w.failureLog(d, err).Warn("an event failed for good and could not be moved to inbox_dead, trying again", "reason", reason, "err", err, "pause", pause)
		w.lanes.retry(d, pause)
		return false
	}
	if outcome == Duplicate {
		w.repeats.finish(d.ID)
		w.Observe(d.Message, Duplicate)
		w.origin.ack(ctx, []*delivery{d})
		w.lanes.done(d)
		return true
	}
	w.finishDead(d, reason)
	return true
}

// finishDead reports an event that is in inbox_dead, also to JetStream, and lets its lane go on.
func (w *workers) finishDead(d *delivery, reason error) {
	w.repeats.finish(d.ID)
	w.Observe(d.Message, DeadLettered)
	d.terminate(reason)
	w.failureLog(d, reason).Error("an event failed for good: it is in inbox_dead", "reason", reason, "attempts", d.attempts)
	w.lanes.done(d)
}

// nextPause doubles with each call for an event, and varies by a fifth.
func (s *service) nextPause(d *delivery) time.Duration {
	pause := min(math.Ldexp(float64(s.FirstPause), d.pauses), float64(s.MaxPause))
	d.pauses++
	return time.Duration(pause * (0.8 + 0.4*rand.Float64()))
}
