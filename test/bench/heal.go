package main

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// measureHeal measures the automatic repair of a dropped slot, from the start of a relay until the gap is stored.
func measureHeal(ctx context.Context, s *servers, cfg config) (*table, error) {
	const gap, unlimited = 100, "1GB"
	cfg.events = cfg.sizes[0]
	t := &table{
		Caption: fmt.Sprintf("A gap of %d events beside %d small delivered rows.", gap, cfg.events),
		columns: []column{{"seconds", 1}, {"relay's CPU seconds", 1}},
	}
	setups := []setup{{label: "relay"}}
	if cfg.against != "" {
		setups = append(setups, setup{label: filepath.Base(cfg.against), program: cfg.against})
	}
	for _, setup := range setups {
		err := withDelivered(ctx, s, cfg, setup, func(l *lane) error {
			return inOrder(
				func() error { return l.heal(ctx, t, "before the first audit", cfg.events, gap) },
				func() error { return l.restart(ctx, unlimited) },
				func() error { return l.awaitHorizon(ctx) },
				func() error { return l.heal(ctx, t, "audited", cfg.events+gap, gap) },
			)
		})
		if err != nil {
			return nil, err
		}
	}
	return t, nil
}

// awaitHorizon waits until an audit has seen every row, so that a repair need not.
func (l *lane) awaitHorizon(ctx context.Context) error {
	return sandbox.Until(ctx, auditPatience, "the audit has stored a horizon", func() (yes bool, err error) {
		err = l.conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM relay_state.slots WHERE section = 'horizon')").Scan(&yes)
		return yes, err
	})
}

func (l *lane) heal(ctx context.Context, t *table, state string, stored, gap int) error {
	var began time.Time
	return inOrder(
		func() error { return l.stopRelay(ctx) },
		func() error { return l.dropSlot(ctx) },
		func() error { _, err := l.conn.Exec(ctx, l.insert("1", fmt.Sprint(gap))); return err },
		func() error { began = time.Now(); return l.startRelay(ctx, auditOff, "--on-slot-lost=repair") },
		func() error {
			_, err := l.until(ctx, stored+gap)
			t.add(l.label+", "+state, figure(time.Since(began).Seconds()), spentBy(l.relay.PID()).cpu)
			return err
		},
		func() error {
			return sandbox.Until(ctx, patience, "the relay leads", func() (bool, error) { return l.log.find("msg=leading") != nil, nil })
		},
	)
}
