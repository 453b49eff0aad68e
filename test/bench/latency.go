package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"
)

const (
	// latencyRate is the events a second at which most of them arrive while relay awaits an ack from a nearby server.
	latencyRate = 500
	// sameRegion bounds the round trips at which a cluster is measured, too.
	sameRegion   = 5 * time.Millisecond
	clusterLabel = "three replicas with TLS, "
)

// measureLatency compares relay's delay with the floor's at each distance, and then measures a rush and an idle relay.
func measureLatency(ctx context.Context, s *servers, cfg config) (*table, error) {
	cfg.rtts = slices.Concat(cfg.shortRTTs, cfg.rtts)
	t := &table{
		Caption: fmt.Sprintf("Events of %d bytes, %v for each flow; %s.", cfg.payload, cfg.steady, cfg.turnsText()),
		columns: []column{
			{"events/s", 0},
			{"ping ms", 1},
			{"p50 ms", 2},
			{"floor's p50", 2},
			{"of the floor", 2},
			{"p99 ms", 1},
			{"floor's p99", 1},
			{"p99 above RTT/2", 1},
			{"relay, % of a core", 1},
		},
	}
	return t, inOrder(
		func() error { return compareWithFloor(ctx, s, cfg, t, cfg.distances()) },
		func() error { return compareOnCluster(ctx, s, cfg, t) },
		func() error { return measureRush(ctx, s, cfg, t) },
		func() error { return measureIdle(ctx, s, cfg, t) },
	)
}

// compareOnCluster adds the rows for the checklist's three replicas with TLS, unless the user has named a NATS server.
func compareOnCluster(ctx context.Context, s *servers, cfg config, t *table) (err error) {
	var setups []setup
	for _, d := range cfg.distances() {
		if d.rtt > 0 && d.rtt < sameRegion {
			setups = append(setups, setup{label: clusterLabel + d.label, rtt: d.rtt, stream: []string{"--replicas=3"}})
		}
	}
	if len(setups) == 0 || s.nats == nil {
		return nil
	}
	dir, err := os.MkdirTemp("", "relay-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	cluster, err := s.withEncryptedCluster(ctx, dir)
	if err != nil {
		return err
	}
	defer closing(ctx, &err, cluster.close)
	return compareWithFloor(ctx, cluster, cfg, t, setups)
}

// compareWithFloor adds a row for each set-up.
func compareWithFloor(ctx context.Context, s *servers, cfg config, t *table, setups []setup) error {
	setups = cfg.eachWithRelease(setups...)
	all, err := inTurns(cfg.turns, labels(setups), func(_, i int) (paired, error) { return besideFloor(ctx, s, cfg, setups[i]) })
	for i, turns := range all {
		addDelays(t, setups[i], turns)
	}
	return err
}

// measureRush adds the row for a high rate. It has no floor, whose load would delay relay on a small machine.
func measureRush(ctx context.Context, s *servers, cfg config, t *table) error {
	rush := load{rate: 10_000, perTx: 10}
	setups := cfg.eachWithRelease(setup{label: "loopback, 10 a transaction"})
	all, err := inTurns(cfg.turns, labels(setups), func(_, i int) (paired, error) {
		f, err := steady(ctx, s, cfg, setups[i].profiledAt(rush.rate), rush)
		return paired{flowed: f, floor: delays{p50: unknown(), p99: unknown()}, ping: unknown()}, err
	})
	for i, turns := range all {
		addDelays(t, setups[i], turns)
	}
	return err
}

// profiledAt adds a rate to the label, which names the profile, so that it replaces none of the part backlog.
func (s setup) profiledAt(rate int) setup {
	s.label += fmt.Sprint(" at ", rate)
	return s
}

func addDelays(t *table, s setup, turns []paired) {
	p99 := median(turns, func(p paired) figure { return p.p99 })
	t.addFor(s, s.label,
		median(turns, func(p paired) figure { return p.written }),
		median(turns, func(p paired) figure { return p.ping }),
		median(turns, func(p paired) figure { return p.p50 }),
		median(turns, func(p paired) figure { return p.floor.p50 }),
		median(turns, func(p paired) figure { return p.p50 / p.floor.p50 }),
		p99,
		median(turns, func(p paired) figure { return p.floor.p99 }),
		p99-figure(s.rtt.Seconds())*1000/2,
		median(turns, func(p paired) figure { return p.cpu }),
	)
}

// measureIdle adds relay's CPU use without events.
func measureIdle(ctx context.Context, s *servers, cfg config, t *table) error {
	return withRelay(ctx, s, cfg, setup{label: "idle"}, func(l *lane) error {
		quiet, errQuiet := l.cpuDuring(func() error { return pause(ctx, cfg.idle) })
		busy, err := l.cpuDuring(func() error {
			return l.commit(ctx, `INSERT INTO neighbour VALUES (1, 'not an event')`, evenly(time.Millisecond), int(cfg.idle.Milliseconds()))
		})
		none := unknown()
		t.add("idle", 0, none, none, none, none, none, none, none, quiet)
		t.add("1000 commits/s on another table", 0, none, none, none, none, none, none, none, busy)
		return errors.Join(errQuiet, err)
	})
}

// paired is the result of a flow whose commits both relay and the floor have delivered.
type paired struct {
	flowed
	floor delays
	ping  figure // milliseconds
}

// besideFloor measures one flow in a new world.
func besideFloor(ctx context.Context, s *servers, cfg config, setup setup) (p paired, err error) {
	err = withRelay(ctx, s, cfg, setup.profiledAt(latencyRate), func(l *lane) error {
		ctx, fail := context.WithCancelCause(ctx)
		defer fail(nil)
		f, err := l.startFloor(ctx, setup, fail)
		if err != nil {
			return err
		}
		p, err = l.flowBeside(ctx, f)
		return errors.Join(err, context.Cause(ctx))
	})
	return p, err
}

// flowBeside commits single events at random times. The first second is a warm-up. relay's stream has one event more than the
// floor's, that of withRelay.
func (l *lane) flowBeside(ctx context.Context, f *floor) (p paired, err error) {
	if p.ping, err = f.ping(); err != nil {
		return p, err
	}
	n := int((l.cfg.steady + time.Second).Seconds() * latencyRate)
	began := time.Now()
	p.cpu, err = l.cpuDuring(func() error { return l.commit(ctx, l.insert("1", "1"), atRandom(time.Second/latencyRate, n), n) })
	if err != nil {
		return p, err
	}
	p.written = figure(n) / figure(time.Since(began).Seconds())
	if _, err := l.until(ctx, 1+n); err != nil {
		return p, err
	}
	if err := f.await(ctx, n); err != nil {
		return p, err
	}
	if p.delays, err = l.delaysAfter(ctx, 1+latencyRate, 1+n); err != nil {
		return p, err
	}
	p.floor, err = f.delaysAfter(ctx, latencyRate, n)
	return p, err
}
