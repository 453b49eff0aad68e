package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"
	"time"

)

const auditOff = "--audit-every=0"

// withDelivered calls f with a table of small delivered events, and a relay that does not audit.
func withDelivered(ctx context.Context, s *servers, cfg config, setup setup, f func(*lane) error) error {
	return withRelay(ctx, s, cfg, setup, func(l *lane) error {
		return inOrder(
			func() error { return l.fill(ctx, cfg.events-1) },
			func() error { _, err := l.until(ctx, cfg.events); return err },
			func() error { return f(l) },
		)
	}, auditOff)
}

// measureAudit measures relay and both servers under a steady flow: until a new leader has ended its first pass, from there to
// the end of its second, and without the audit.
func measureAudit(ctx context.Context, s *servers, cfg config) (*table, error) {
	const every = "--audit-every=10s"
	t := &table{
		Caption: fmt.Sprintf("%d small rows, 1000 events/s, `%s`; CPU of relay and both servers.", cfg.events, every),
		columns: []column{{"seconds", 0}, {"% of a core", 0}, {"relay's peak MiB", 0}},
	}
	return t, withDelivered(ctx, s, cfg, setup{label: "audit"}, func(l *lane) error {
		phase := func(name string, end func(context.Context) error) func() error {
			return func() error {
				began := time.Now()
				before, errBefore := l.allCPU(ctx)
				errPhase := end(ctx)
				after, errAfter := l.allCPU(ctx)
				usage, err := l.relay.Usage()
				seconds := figure(time.Since(began).Seconds())
				t.add(name, seconds, 100*(after-before)/seconds, mebibytes(usage.PeakRSSBytes))
				return errors.Join(errBefore, errPhase, errAfter, err)
			}
		}
		return l.underLoad(ctx, load{1000, 10},
			func() error { return l.stopRelay(ctx) },
			func() error { return l.startRelay(ctx, every) },
			phase("until a new leader's full pass ends", l.nextPass),
			phase("an incremental pass and its pause", l.nextPass),
			func() error { return l.stopRelay(ctx) },
			func() error { return l.startRelay(ctx, auditOff) },
			phase("no audit", func(ctx context.Context) error { return pause(ctx, 2*cfg.steady) }),
		)
	})
}

// underLoad runs steps during a steady flow.
func (l *lane) underLoad(ctx context.Context, flow load, steps ...func() error) error {
	var errFlow error
	stop := l.beside(ctx, func(ctx context.Context) { errFlow = l.write(ctx, flow, math.MaxInt32) })
	err := inOrder(steps...)
	if stop(); errors.Is(errFlow, context.Canceled) {
		return err
	}
	return errors.Join(err, errFlow)
}

// nextPass waits until the audit has verified a later moment.
func (w *world) nextPass(ctx context.Context) error {
	for first := ""; ; {
		var now string
		err := w.conn.QueryRow(ctx, `SELECT coalesce(max(value ->> 'verified_at'), 'never') FROM relay_state.slots`).Scan(&now)
		if err != nil || first != "" && now != first {
			return err
		}
		first = now
		if err := pause(ctx, time.Second); err != nil {
			return err
		}
	}
}

// allCPU returns the seconds of CPU of relay, NATS and all processes of a local PostgreSQL, ended ones included.
func (l *lane) allCPU(ctx context.Context) (figure, error) {
	if l.pg == nil {
		return unknown(), nil
	}
	var pids []int
	err := l.admin.QueryRow(ctx, `SELECT array_agg(pid) || split_part(pg_read_file('postmaster.pid'), E'\n', 1)::int
		FROM pg_stat_activity`).Scan(&pids)
	total := l.brokerSpent().cpu
	for _, pid := range append(pids, l.relay.PID()) {
		stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat") // the postmaster counts a backend that has just ended
		if _, rest, found := strings.Cut(string(stat), ") "); found {
			for _, field := range strings.Fields(rest)[11:15] { // utime, stime, cutime, cstime
				ticks, _ := strconv.Atoi(field)
				total += figure(ticks) / 100
			}
		}
	}
	return total, err
}
