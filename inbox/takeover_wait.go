package inbox

import (
	"context"
	"math"
	"time"
)

// missedDelivery notes that an event was delivered and did not arrive: it went to a process that has died or was
// replaced, or to a broken connection. JetStream delivers it again when its ack deadline has passed, after events that
// follow it. So the lanes pause until it is here, or done.
func (s *session) missedDelivery() {
	s.lanes.pause()
	select {
	case s.missed <- struct{}{}:
	default:
	}
}

// resumeWhenComplete runs until ctx ends. On a pinned consumer the lanes pause whenever a delivery has not reached this
// session, so that no later event overtakes it. This ends each such pause once the lanes hold every event that
// JetStream wants an ack for, or awaitUnacked has given up.
func (s *session) resumeWhenComplete(ctx context.Context, ackWait time.Duration) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.missed:
		}
		// Each missed delivery adds a pause. A wait ends only the pauses that were there at its start, so a delivery
		// that is missed meanwhile gets another wait.
		pauses := s.lanes.countPauses()
		for pauses > 0 {
			s.awaitUnacked(ctx, 2*ackWait)
			if ctx.Err() != nil {
				return // the workers are not stopped yet, and would take what follows a missing event
			}
			pauses = s.lanes.resume(pauses)
		}
	}
}

// awaitUnacked waits until every event without an ack is here, or none of them has come for as long as the limit. It
// adds up its pauses after each successful count instead of reading the clock: a process that was frozen or cut off
// could not have received the events in that time.
func (s *session) awaitUnacked(ctx context.Context, limit time.Duration) {
	pauses := newPauses(serverFirstPause, time.Second)
	fewestMissing := math.MaxInt // each new low restarts the wait
	waited := time.Duration(0)
	for firstRound := true; ; firstRound = false {
		missing, info, err := countMissing(ctx, s.lanes, s)
		pause := pauses.NextBackOff()
		if err == nil {
			switch {
			case missing <= 0:
				return
			case missing < fewestMissing || !s.isPinnedIn(info): // without the pin they go to another process
				fewestMissing = min(fewestMissing, missing)
				waited = 0
			case waited > limit:
				s.Log.Warn("events that another process got are still not done: the events that follow are handled now", "waited", limit)
				return
			}
			waited += pause
		}
		if firstRound {
			s.Log.Info("waiting for events that were delivered earlier and are not done", "at_most", limit)
		}
		if !wait(ctx.Done(), pause) {
			return
		}
	}
}
