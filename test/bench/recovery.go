package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

const recoveryGap = 100 // events

// recoverFromFaults begins with the crashes, because a promotion leaves a new slot, which relay reads after a crash without a
// comparison. No sweep ends in between, so each fault but the first finds the one before it unverified.
func (s *scaleTrial) recoverFromFaults(ctx context.Context) error {
	if err := s.recoverFrom(ctx, "crash", func() error { return s.pg.Stop(ctx, sandbox.Immediate) }, func() error { return s.pg.Start(ctx) }); err != nil {
		return err
	}
	return s.recoverFrom(ctx, "promotion", func() error { return s.dropSlot(ctx) }, func() error { return s.pg.Promote(ctx) })
}

func (s *scaleTrial) recoverFrom(ctx context.Context, fault string, steps ...func() error) error {
	all, err := inTurns(s.cfg.turns, []string{fault}, func(int, int) (figure, error) {
		if err := inOrder(steps...); err != nil {
			return 0, err
		}
		return s.resume(ctx)
	})
	if err == nil {
		s.note(fault+": ms without delivery", 1000*middle(all[0]))
	}
	return err
}

// resume commits the gap on the restarted server. It returns the seconds from the start of a relay until that has stored the gap
// and an event that was committed once it led.
func (s *scaleTrial) resume(ctx context.Context) (seconds figure, err error) {
	s.committed += recoveryGap
	var began time.Time
	err = inOrder(
		func() error { return s.reconnectAfterRestart(ctx) },
		func() error { return s.commitBacklog(ctx, recoveryGap, 0) },
		func() error { began = time.Now(); return s.startRelay(ctx, "--on-slot-lost=repair") },
		func() error { return s.awaitLeading(ctx) },
		func() error { return s.deliverOne(ctx) },
		func() error { seconds = figure(time.Since(began).Seconds()); return s.stopRelay(ctx) },
	)
	return seconds, err
}

func (l *lane) awaitLeading(ctx context.Context) error {
	err := sandbox.Until(ctx, auditPatience, "the relay leads", func() (bool, error) {
		if !l.relay.Running() {
			return false, errors.New("it has ended")
		}
		return l.log.find("msg=leading") != nil, nil
	})
	if err != nil {
		return fmt.Errorf("%w: %s", err, l.relay.Tail())
	}
	return nil
}
