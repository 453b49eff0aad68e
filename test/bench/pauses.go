package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// standbyPoll is how often a standby asks for the slot.
const standbyPoll = time.Second

// failure stops delivery. Its cause returns when the pause begins to count: at once, or when a server is back.
type failure struct {
	name  string
	cause func(ctx context.Context, l *lane, leader *sandbox.Process) error
}

func failures() []failure {
	return []failure{
		{"the leader is stopped", func(ctx context.Context, _ *lane, leader *sandbox.Process) error {
			if err := leader.Signal(os.Interrupt); err != nil {
				return err
			}
			_, err := leader.Wait(ctx)
			return err
		}},
		{"the leader is killed", func(_ context.Context, _ *lane, leader *sandbox.Process) error { return leader.Kill() }},
		{"the leader freezes", func(ctx context.Context, _ *lane, leader *sandbox.Process) error { return leader.Freeze(ctx) }},
		{"NATS returns", func(ctx context.Context, l *lane, _ *sandbox.Process) error {
			return inOrder(l.nats.Kill, func() error { return pause(ctx, l.cfg.outage) }, func() error { return l.nats.Start(ctx) })
		}},
		{"PostgreSQL returns", func(ctx context.Context, l *lane, _ *sandbox.Process) error {
			return inOrder(
				func() error { return l.pg.Stop(ctx, sandbox.Fast) },
				func() error { return pause(ctx, l.cfg.outage) },
				func() error { return l.pg.Start(ctx) },
				func() error { return l.reconnectAfterRestart(ctx) },
			)
		}},
	}
}

// measurePauses causes each failure beside two relays with the flags of docs/production.md. It needs servers of its own.
func measurePauses(ctx context.Context, _ *servers, cfg config) (_ *table, err error) {
	cfg.pg, cfg.nats = "", ""
	s, err := startServers(ctx, cfg, nil)
	if err != nil {
		return nil, err
	}
	defer closing(ctx, &err, s.close)
	t := &table{
		Caption: fmt.Sprintf("Two relays with the checklist's flags; a server is down for %s; %s.", cfg.outage, cfg.turnsText()),
		columns: []column{{"seconds", 1}, {"longest", 1}},
	}
	for _, f := range failures() {
		all, err := inTurns(cfg.turns, []string{f.name}, func(turn, _ int) (figure, error) {
			// Otherwise every failure would fall on the same moment between two polls.
			return pauseAfter(ctx, s, cfg, f, standbyPoll*time.Duration(turn)/time.Duration(cfg.turns))
		})
		if err != nil {
			return nil, err
		}
		t.add(f.name, middle(all[0]), slices.Max(all[0]))
	}
	return t, nil
}

// pauseAfter commits an event after a failure, and returns the seconds until JetStream has stored it.
func pauseAfter(ctx context.Context, s *servers, cfg config, f failure, delay time.Duration) (seconds figure, err error) {
	flags := []string{"--on-slot-lost=repair", "--retention=72h", "--yield-after=10s"}
	err = withRelay(ctx, s, cfg, setup{label: f.name, flags: flags}, func(l *lane) (err error) {
		leader := l.relay
		defer closing(ctx, &err, func(context.Context) error { return leader.Close() })
		err = inOrder(
			func() error { return l.startRelay(ctx) },
			func() error { return l.awaitStandby(ctx) },
			func() error { return pause(ctx, delay) },
			func() error { return f.cause(ctx, l, leader) },
		)
		if err != nil {
			return err
		}
		began := time.Now()
		if _, err := l.conn.Exec(ctx, l.insert("1", "1")); err != nil {
			return err
		}
		stream, err := l.until(ctx, 2) // the first is of withRelay
		seconds = figure(stream.LastTime.Sub(began).Seconds())
		return err
	})
	return seconds, err
}

func (l *lane) awaitStandby(ctx context.Context) error {
	return sandbox.Until(ctx, patience, "the second relay stands by", func() (bool, error) { return l.log.find("standing by") != nil, nil })
}
