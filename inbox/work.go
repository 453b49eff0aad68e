package inbox

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/relay/relay/internal/consumer/inboxdb"
)

// startWorkers has the events of the lanes handled until stopWorkers. The channel is closed when the last handler has
// returned.
func (r *runner) startWorkers(ctx context.Context) (finished <-chan struct{}) {
	r.ending = make(chan struct{})
	handling, release := r.handling(ctx)
	var workers sync.WaitGroup
	for range r.Concurrency {
		workers.Go(func() { r.worker(handling) })
	}
	done := make(chan struct{})
	r.handlers.Go(func() {
		workers.Wait()
		release()
		close(done)
	})
	return done
}

// stopWorkers lets no more work begin, and returns the events that were not handed out.
func (r *runner) stopWorkers() (idle []*delivery) {
	close(r.ending)
	return r.lanes.stop()
}

// worker handles batches until the lanes stop. ctx bounds its transactions.
func (r *runner) worker(ctx context.Context) {
	for {
		batch := r.lanes.take(r.Batch)
		if batch == nil || !r.takeSlot() {
			return
		}
		r.work(ctx, batch, map[string]bool{})
		r.freeSlot()
		if batch[0].fromHeld() { // their queues may have more
			r.wakeHeld()
		}
	}
}

// takeSlot waits until Concurrency allows one more transaction. It reports false if the runner ends first.
func (r *runner) takeSlot() bool {
	select {
	case r.slots <- struct{}{}:
		return true
	case <-r.ending:
		return false
	}
}

func (r *runner) freeSlot() { <-r.slots }

// work handles a batch in one transaction, and acks it. If that fails, it splits the batch and works on the parts,
// until the failing event is alone. givenUp collects the lanes that this worker no longer has, because an event was put
// back or held with all behind it; the remaining parts skip their events.
func (r *runner) work(ctx context.Context, batch []*delivery, givenUp map[string]bool) {
	batch = slices.DeleteFunc(slices.Clone(batch), func(d *delivery) bool { return givenUp[d.lane] })
	if len(batch) == 0 {
		return
	}
	began := time.Now()
	err := r.process(ctx, batch)
	held, isHeld := errors.AsType[heldError](err)
	switch {
	case err == nil:
		r.succeeded(ctx, batch...)
		r.lanes.done(batch...)
	case isHeld: // the held aggregates move to inbox_held, and the rest of the batch is tried again
		for _, d := range batch {
			if held[d.AggregateID] && !givenUp[d.lane] {
				givenUp[d.lane] = true
				r.hold(ctx, d, 0)
			}
		}
		r.work(ctx, batch, givenUp)
	case batch[0].buried: // its handler has committed and then failed, so it is in inbox_dead already
		batch[0].attempts++
		r.finishDead(batch[0], err)
	case len(batch) == 1:
		dead := r.failed(ctx, batch[0], err, began)
		givenUp[batch[0].lane] = !dead
	default:
		for part := range slices.Chunk(batch, r.partSize(len(batch), err)) {
			r.work(ctx, part, givenUp)
		}
	}
}

// partSize reports a batch that has failed, and returns the size of its parts. Halving saves calls of HandleBatch, but
// would call Handle again and again for the events before the failing one.
func (r *runner) partSize(events int, reason error) int {
	const deadlock = "40P01"
	switch {
	case errors.Is(reason, errHandlerEnded):
		r.repeatedLog().Warn("a handler has committed or rolled back, so its batch is handled one event at a time: leave both to inbox.Run", "events", events)
		return 1
	case inboxdb.SQLState(reason) == deadlock:
		r.repeatedLog().Warn("a batch was in a deadlock, which stalls it for deadlock_timeout: lock shared rows in one order, or lower Batch or Concurrency",
			"events", events, "reason", reason)
	default:
		r.Log.Debug("a batch failed, handling it in parts", "events", events, "reason", reason)
	}
	if r.HandleBatch == nil {
		return 1
	}
	return (events + 1) / 2
}

// failed decides what follows the failed attempt of a single event: another attempt after a pause, or a dead letter. It
// reports whether the event is dead, so that its lane goes on. began is when the attempt began.
func (r *runner) failed(ctx context.Context, d *delivery, err error, began time.Time) (dead bool) {
	lost, isLost := errors.AsType[*inboxdb.LostError](err)
	switch {
	// In the first four cases the event is not at fault, and the attempt does not count (I20).
	case ctx.Err() != nil:
		r.lanes.retry(d, 0)
	case isLost && (r.awaitDatabase(ctx, lost, began) || r.replaced(ctx)):
		r.lanes.retry(d, serverFirstPause)
	case r.db.PoolerFault(err):
		r.failureLog(d, err).Error(poolerText, "reason", err)
		r.lanes.retry(d, r.nextPause(d))
	case errors.Is(err, errEarly):
		r.lanes.retry(d, r.nextPause(d))

	case refusedByInbox(err):
		return r.setAside(ctx, d, err)
	case r.failsForGood(d, err):
		d.attempts++
		return r.setAside(ctx, d, err)
	default:
		d.attempts++
		r.retryLater(ctx, d, err)
	}
	return false
}

// refusedByInbox reports whether the inbox has refused an event for its id or its number. Trying again changes nothing.
func refusedByInbox(err error) bool {
	return errors.Is(err, errNoID) || errors.As(err, new(*GapError)) || errors.As(err, new(*collisionError))
}

// failsForGood reports whether the attempt that has just failed, and is not counted yet, was the event's last one.
func (r *runner) failsForGood(d *delivery, err error) bool {
	lastAttempt := d.attempts+1 >= r.Attempts
	// hopeless must be asked on the last attempt too: it then ends the wait of the other events without a handler.
	if errors.Is(err, errNoHandler) && r.unhandled.hopeless(&d.Message, r.info, lastAttempt) {
		return true
	}
	return errors.Is(err, ErrPermanent) || lastAttempt
}

// retryLater reports a failed attempt, and lets the event wait for the next one, in inbox_held or in its lane.
func (r *runner) retryLater(ctx context.Context, d *delivery, reason error) {
	pause := r.nextPause(d)
	r.Observe(d.Message, Failed)
	d.awaitsHandler.Store(errors.Is(reason, errNoHandler))
	r.logRetry(d, reason, pause)
	if r.waitsInTable(d) {
		r.hold(ctx, d, pause)
	} else {
		r.lanes.retry(d, pause)
	}
}

func (r *runner) logRetry(d *delivery, reason error, pause time.Duration) {
	log := r.failureLog(d, reason)
	if errors.Is(reason, errNoHandler) {
		reason = errAwaitsHandler
	}
	log.Warn("an event failed, trying again", "reason", reason, "attempt", d.attempts, "pause", pause)
}

// setAside moves an event to inbox_dead, and reports whether that worked. If not, the event is tried again.
func (r *runner) setAside(ctx context.Context, d *delivery, reason error) bool {
	outcome, err := r.bury(ctx, d, reason)
	if err != nil {
		pause := r.nextPause(d)
		r.Observe(d.Message, Failed)
		r.failureLog(d, err).Warn("an event failed for good and could not be moved to inbox_dead, trying again", "reason", reason, "err", err, "pause", pause)
		r.lanes.retry(d, pause)
		return false
	}
	if outcome == Duplicate {
		r.repeats.finish(d.ID)
		r.Observe(d.Message, Duplicate)
		r.ack(ctx, []*delivery{d})
		r.lanes.done(d)
		return true
	}
	r.finishDead(d, reason)
	return true
}

// finishDead reports an event that is in inbox_dead, also to JetStream, and lets its lane go on.
func (r *runner) finishDead(d *delivery, reason error) {
	r.repeats.finish(d.ID)
	r.Observe(d.Message, DeadLettered)
	d.terminate(reason)
	r.failureLog(d, reason).Error("an event failed for good: it is in inbox_dead", "reason", reason, "attempts", d.attempts)
	r.lanes.done(d)
}

// replaced reports whether JetStream is known to serve another process, which may have ended this one's transactions.
func (r *runner) replaced(ctx context.Context) bool {
	if !r.pinned {
		return false
	}
	holds, err := r.holdsPin(ctx)
	return err == nil && !holds
}

// nextPause doubles with each call for an event, and varies by a fifth.
func (s *service) nextPause(d *delivery) time.Duration {
	pause := min(math.Ldexp(float64(s.FirstPause), d.pauses), float64(s.MaxPause))
	d.pauses++
	return time.Duration(pause * (0.8 + 0.4*rand.Float64()))
}

func (r *runner) eventLog(d *delivery) *slog.Logger {
	return r.Log.With("event_id", d.ID, "subject", d.Subject, "stream_sequence", d.StreamSequence)
}

// failureLog is eventLog for a line that many events can cause at once; see repeats.go. The lines about a missing
// handler or a handler's commit have their own advice, which a flood of other failures must not hide.
func (r *runner) failureLog(d *delivery, reason error) *slog.Logger {
	cause := ""
	switch {
	case errors.Is(reason, errNoHandler):
		cause = "no handler"
	case errors.As(reason, new(*committedError)):
		cause = "committed"
	}
	return r.repeats.ofEvent(withAggregate(r.eventLog(d), d.AggregateID), cause, d.ID)
}

// withAggregate adds an event's aggregate, if it has one, to the lines about its failure.
func withAggregate(log *slog.Logger, aggregate string) *slog.Logger {
	if aggregate == "" {
		return log
	}
	return log.With("aggregate_id", aggregate)
}

// repeatedLog is for such a line that is not about one event.
func (r *runner) repeatedLog() *slog.Logger { return r.repeats.of(r.Log, "") }
