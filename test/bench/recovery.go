package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

const recoveryGap = 100 // events

// recovered is what it has cost to resume delivery after a fault.
type recovered struct {
	seconds figure
	read    blocks
	load    figure // of the machine
}

// recoverFromFaults begins with the crashes, because a promotion leaves a new slot, which relay reads after a crash without a
// comparison. No sweep ends in between, so each fault but the first finds the one before it unverified.
func (s *scaleTrial) recoverFromFaults(ctx context.Context) error {
	if err := s.recoverFrom(ctx, "crash", func() error { return s.pg.Stop(ctx, sandbox.Immediate) }, func() error { return s.pg.Start(ctx) }); err != nil {
		return err
	}
	return s.recoverFrom(ctx, "promotion", func() error { return s.dropSlot(ctx) }, func() error { return s.pg.Promote(ctx) })
}

func (s *scaleTrial) recoverFrom(ctx context.Context, fault string, steps ...func() error) error {
	all, err := inTurns(s.cfg.turns, []string{fault}, func(int, int) (recovered, error) {
		if err := inOrder(steps...); err != nil {
			return recovered{}, err
		}
		return s.resume(ctx)
	})
	if err != nil {
		return err
	}
	note := func(row string, of func(recovered) figure) { s.note(fault+": "+row, median(all[0], of)) }
	note("ms without delivery", func(r recovered) figure { return 1000 * r.seconds })
	note("table blocks", func(r recovered) figure { return r.read.table })
	note("ledger blocks", func(r recovered) figure { return r.read.ledger })
	note("blocks of the list of segments", func(r recovered) figure { return r.read.segments })
	note("load average", func(r recovered) figure { return r.load })
	return nil
}

// resume commits the gap on the restarted server, and measures from the start of a relay until it has stored the gap and an event
// that was committed once it led.
func (s *scaleTrial) resume(ctx context.Context) (r recovered, err error) {
	s.committed += recoveryGap
	if err := inOrder(func() error { return s.reconnectAfterRestart(ctx) }, func() error { return s.commitBacklog(ctx, recoveryGap, 0) }); err != nil {
		return r, err
	}
	r.read, err = s.blocksDuring(ctx, func() error {
		began := time.Now()
		err := inOrder(
			func() error { return s.startRelay(ctx, "--on-slot-lost=repair") },
			func() error { return s.awaitLeading(ctx) },
			func() error { return s.deliverOne(ctx) },
		)
		if err != nil {
			return err
		}
		r.seconds, r.load = figure(time.Since(began).Seconds()), loadAverage()
		return s.stopRelay(ctx) // its backends report their counters when they end
	})
	return r, err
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
