package pump

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/publisher"
)

// resume prepares the next epoch.
type resume struct {
	plan    *publisher.Resume         // of the last attempt; Apply needs it along with the result
	task    *task[*publisher.Resumed] // runs plan; nil if no attempt runs
	at      time.Time                 // when the next attempt begins
	retry   *retry
	attempt int // failed epochs and attempts since an event was stored; 0: publishing is not paused

	unreachable bool // the last attempt failed to begin an epoch
}

// resuming works towards the next epoch while none runs. It applies the result of an attempt to begin one, and starts
// the next attempt beside the loop when that is due. An error ends the session: PostgreSQL must send the unconfirmed
// events again, or the broker has been unreachable for so long that this relay yields the slot.
func (l *leader) resuming(work context.Context, now time.Time) error {
	if l.publisher.Publishing() {
		return nil
	}
	if err := l.resumed(); err != nil {
		return err
	}
	if l.awaitsAttempt() && !now.Before(l.resume.at) {
		plan := l.publisher.Resume(l.start)
		l.resume.plan = plan
		l.resume.task = startTask(work, l.wake, plan.Run)
	}
	return l.yield(now)
}

// awaitsAttempt reports whether neither an epoch nor an attempt to begin one runs. The next attempt is due at
// l.resume.at.
func (l *leader) awaitsAttempt() bool { return !l.publisher.Publishing() && l.resume.task == nil }

// progressed ends a pause in publishing, if there is one: it logs that, resets the backoff, and clears the fault in the
// status. It is called when an event was stored or found stored, or an epoch begins with no event pending. A connection
// alone is no progress.
func (l *leader) progressed() {
	if l.resume.attempt == 0 { // nothing has failed
		return
	}
	l.log.Info("publishing resumed", "attempts", l.resume.attempt,
		"after", time.Since(l.Status().WaitingSince).Round(time.Millisecond))
	l.resume.retry.reset()
	l.resume.attempt = 0
	l.setState(l.Status().State, "")
}

// repairPause replaces the backoff when a repair's message has ended the epoch. The repair regularly leaves the stream
// to the relay for at least half a second, and a longer pause could miss that turn.
const repairPause = 300 * time.Millisecond

// interrupted pauses publishing after err has ended an epoch, or an attempt to begin one. It schedules the next
// attempt, and puts err into the status and the log.
func (l *leader) interrupted(err error) {
	epochErr, epochEnded := errors.AsType[*publisher.EpochError](err)
	say := l.log.Warn
	wait := l.resume.retry.next()
	if epochEnded && epochErr.Repair() { // a repair's message took the sequence: that is routine, and soon over
		say = l.log.Debug
		wait = repairPause
	}
	l.resume.at = time.Now().Add(wait)
	l.resume.attempt++
	l.setState(l.stateOr(StateResuming), err.Error())
	events, _ := l.publisher.Pending()
	attrs := append(finding.Attrs(err), "attempt", l.resume.attempt, "backoff", wait.Round(time.Millisecond),
		"events_waiting", events, "waiting_since", l.Status().WaitingSince.Format(time.RFC3339))
	if epochEnded {
		l.note(func(s *Status) { s.Failures = s.Failures.with(epochErr.Code) })
		if epochErr.EventID != "" {
			attrs = append(attrs, "event_id", epochErr.EventID)
		}
	}
	say("publishing is paused, trying again", attrs...)
}

// resumed applies the result of an attempt to begin an epoch, if its task has ended. After a success it begins the
// epoch with what the attempt has read from the stream. After a failure it schedules the next attempt. It returns an
// error only if PostgreSQL must send the unconfirmed events again, which takes a new session: the stream has lost acked
// messages, or lacks an event that has left the window.
func (l *leader) resumed() error {
	attempt := l.resume.task
	if attempt == nil || !attempt.ended() {
		return nil
	}
	l.resume.task = nil
	if regression, is := errors.AsType[*publisher.RegressedError](attempt.err); is {
		l.publisher.Regressed(regression)
		l.regressed(regression)
		return attempt.err
	}
	if errors.Is(attempt.err, publisher.ErrReplay) {
		return attempt.err
	}
	storedBefore := l.publisher.Stored()
	if err := l.beginEpoch(attempt); err != nil {
		l.resume.unreachable = true
		l.interrupted(err)
		return nil
	}
	l.epochBegan(attempt.value, storedBefore)
	return nil
}

// epochBegan updates the leader and its status for a new epoch. A pause in publishing ends if no event is pending, or
// the attempt has found events in the stream, so that more than storedBefore are stored.
func (l *leader) epochBegan(found *publisher.Resumed, storedBefore uint64) {
	l.resume.unreachable = false
	if found.Short() { // the stream has removed messages which the confirmed LSN may not cover
		l.mayStoreAgain = true
	}
	l.setState(l.stateOr(StatePublishing), l.Status().WaitingFor)
	if events, _ := l.publisher.Pending(); events == 0 || l.publisher.Stored() > storedBefore {
		l.progressed()
	}
}

// beginEpoch gives the publisher what an attempt has read from the stream. It returns the error of either step.
func (l *leader) beginEpoch(attempt *task[*publisher.Resumed]) error {
	if attempt.err != nil {
		return attempt.err
	}
	return l.publisher.Apply(l.resume.plan, attempt.value)
}

// regressed logs that acked messages are gone from the stream, and sets l.gap, for noteGap to record, unless they had
// expired. The log's level is Error only if the broker has lost them by itself.
func (l *leader) regressed(err *publisher.RegressedError) {
	attrs := []any{
		"reason", err, "confirmed_lsn", max(l.start, l.session.Confirmed()),
		"first_sequence", err.Last + 1, "last_sequence", err.Acked, "fix", l.cfg.Slot.Command("relay repair"),
	}
	if !err.Expired {
		l.gap = "the stream has lost events"
	}
	switch {
	case err.Remade:
		l.log.Warn("the stream was deleted and recreated: sending again what PostgreSQL still has",
			append(attrs, "code", finding.StreamRemade)...)
	case err.Expired:
		l.log.Info("the stream ends earlier than before: the missing messages had expired", attrs...)
	default:
		l.note(func(s *Status) { s.Regressed++ })
		l.log.Error("the broker lost events that it had acked: sending again what PostgreSQL still has",
			append(attrs, "code", finding.StreamRegressed)...)
	}
}

// yield ends the session if no broker could be reached for long while events are pending.
func (l *leader) yield(now time.Time) error {
	if at := l.yieldAt(); !at.IsZero() && !now.Before(at) {
		events, _ := l.publisher.Pending()
		first := l.publisher.Oldest()
		l.note(func(s *Status) { s.Yielded = Backlog{events, first.CommitTime, first.Position.CommitLSN} })
		return fmt.Errorf("%w: %s", errYield, l.Status().WaitingFor)
	}
	return nil
}

// yieldAt returns when the leader gives up the slot for want of a broker: Config.YieldAfter after publishing paused. It
// returns zero unless events are pending and the last attempt to begin an epoch has failed.
func (l *leader) yieldAt() time.Time {
	s := l.status.Load()
	events, _ := l.publisher.Pending()
	stuck := l.resume.unreachable && events > 0 && !s.WaitingSince.IsZero()
	mayYield := l.cfg.YieldAfter >= 0 && !l.drains() // negative: never; a drain has its own timeout
	if !stuck || !mayYield {
		return time.Time{}
	}
	return s.WaitingSince.Add(l.cfg.YieldAfter)
}
