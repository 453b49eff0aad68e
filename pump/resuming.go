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

// resuming begins the next epoch if none runs.
func (l *leader) resuming(work context.Context, now time.Time) error {
	if l.publisher.Publishing() {
		return nil
	}
	if err := l.resumed(now); err != nil {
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

// progressed ends a pause: an event was stored or found stored, or no event is pending. A connection alone does not end
// it.
func (l *leader) progressed() {
	if l.resume.attempt == 0 {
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

// interrupted begins a pause, and sets the time of the next attempt.
func (l *leader) interrupted(err error, now time.Time) {
	epoch, ended := errors.AsType[*publisher.EpochError](err)
	say := l.log.Warn
	wait := l.resume.retry.next()
	if ended && epoch.Repair() {
		say = l.log.Debug
		wait = repairPause
	}
	l.resume.at = now.Add(wait)
	l.resume.attempt++
	l.setState(l.stateOr(StateResuming), err.Error())
	events, _ := l.publisher.Pending()
	attrs := append(finding.Attrs(err), "attempt", l.resume.attempt, "backoff", wait.Round(time.Millisecond),
		"events_waiting", events, "waiting_since", l.Status().WaitingSince.Format(time.RFC3339))
	if ended {
		l.note(func(s *Status) { s.Failures = s.Failures.with(epoch.Code) })
		if epoch.EventID != "" {
			attrs = append(attrs, "event_id", epoch.EventID)
		}
	}
	say("publishing is paused, trying again", attrs...)
}

// resumed takes the result of an attempt, if one has ended. It returns an error only if PostgreSQL must send the
// unconfirmed events again, which takes a new session. After any other failure it schedules the next attempt.
func (l *leader) resumed(now time.Time) error {
	t := l.resume.task
	if t == nil || !t.ended() {
		return nil
	}
	l.resume.task = nil
	if shorter, is := errors.AsType[*publisher.RegressedError](t.err); is {
		l.publisher.Regressed(shorter)
		l.regressed(shorter)
		return t.err
	}
	if errors.Is(t.err, publisher.ErrReplay) {
		return t.err
	}
	before := l.publisher.Stored()
	if err := l.beginEpoch(t); err != nil {
		l.resume.unreachable = true
		l.interrupted(err, now)
		return nil
	}
	l.resume.unreachable = false
	l.short = l.short || t.value.Short()
	l.setState(l.stateOr(StatePublishing), l.Status().WaitingFor)
	if events, _ := l.publisher.Pending(); events == 0 || l.publisher.Stored() > before {
		l.progressed()
	}
	return nil
}

// beginEpoch gives the publisher what an attempt has read from the stream. It returns the error of either step.
func (l *leader) beginEpoch(attempt *task[*publisher.Resumed]) error {
	if attempt.err != nil {
		return attempt.err
	}
	return l.publisher.Apply(l.resume.plan, attempt.value)
}

// regressed logs that acked messages are gone. It is an error only if the broker has lost them by itself.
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

// yieldAt returns when yield is due, zero if it is not.
func (l *leader) yieldAt() time.Time {
	s := l.status.Load()
	events, _ := l.publisher.Pending()
	stuck := l.resume.unreachable && events > 0 && !s.WaitingSince.IsZero()
	mayYield := l.cfg.YieldAfter >= 0 && !l.drains() // the drain timeout ends the session anyway
	if !stuck || !mayYield {
		return time.Time{}
	}
	return s.WaitingSince.Add(l.cfg.YieldAfter)
}
