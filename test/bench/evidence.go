package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

const auditOff = "RELAY_AUDIT_EVERY=0"

// measurePaired compares the backlog throughput with the audit, without it, and of another binary.
func measurePaired(ctx context.Context, s *servers, cfg config, other string, out io.Writer) error {
	names := []string{"audit every second", "no audit", "the other binary"}
	all, err := inTurns(ctx, s, cfg, len(names), func(w *world, i int) error {
		w.cfg.env = [][]string{{"RELAY_AUDIT_EVERY=1s"}, {auditOff}, nil}[i]
		w.cfg.relay = []string{cfg.relay, cfg.relay, other}[i]
		return nil
	})
	for i, d := range all {
		_, _ = fmt.Fprintf(out, "| %s | %.0f events/s | the first has %.2f of it | %.1f µs of relay's CPU an event |\n",
			names[i], d.Rate, all[0].Rate/d.Rate, d.Relay)
	}
	return err
}

// measureEvidence measures the audit, verify, repair and prune on a table of delivered events, and again after a purge.
func measureEvidence(ctx context.Context, s *servers, cfg config, out io.Writer) (err error) {
	w, err := newWorld(ctx, s, cfg, "--duplicate-window", dupeWindow)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.close(context.WithoutCancel(ctx))) }()
	command := func(state, want string, args ...string) func() error {
		return func() error {
			cost, answer, err := w.command(ctx, args...)
			if err == nil && strings.Contains(string(answer), `"`+want+`": 0,`) {
				err = fmt.Errorf("relay %s counts nothing as %s: %s", args[0], want, answer)
			}
			_, _ = fmt.Fprintf(out, "| `%s`, %s | %.1f s | %.1f s of CPU | %.0f MiB |\n", strings.Join(args, " "), state, cost.seconds, cost.cpu, cost.rss)
			return err
		}
	}
	prune := []string{"outbox", "prune", "--older-than", dupeWindow, "--dry-run"}
	for _, step := range []func() error{
		func() error { return w.makeSlot(ctx) },
		func() error { return w.fill(ctx, cfg.events) },
		func() error { return w.startRelay(ctx, auditOff) },
		func() error { _, err := w.until(ctx, cfg.events); return err },
		func() error { return w.auditCost(ctx, out) },
		command("all stored", "stored", "verify"),
		command("all stored", "rows", prune...),
		func() error { return w.purge(ctx) },
		command("all missing", "missing", "verify"),
		command("all missing", "sent", "repair", "--dry-run"),
		command("all missing", "rows_missing", prune...),
	} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func (w *world) purge(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	stream, err := w.js.Stream(ctx, w.name)
	if err != nil {
		return err
	}
	return stream.Purge(ctx)
}

// auditCost measures relay and both servers at 1 000 events a second: during a leader's first pass, from there to the end of
// its second, and without the audit.
func (w *world) auditCost(ctx context.Context, out io.Writer) error {
	flow, stop := context.WithCancel(ctx)
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop()
	writer.Go(func() { _ = w.write(flow, load{rate: 1000, perTx: 10}, 1<<30) }) // it ends with the flow
	for _, phase := range []struct {
		name, restart string
		end           func(context.Context) error
	}{
		{"the first pass", "RELAY_AUDIT_EVERY=10s", w.nextPass},
		{"a later pass and its pause", "", w.nextPass},
		{"no audit", auditOff, func(ctx context.Context) error { return pause(ctx, w.cfg.steady) }},
	} {
		if phase.restart != "" {
			if err := errors.Join(w.stopRelay(ctx), w.startRelay(ctx, phase.restart), pause(ctx, 5*time.Second)); err != nil {
				return err
			}
		}
		began := time.Now()
		before, errBefore := w.allCPU(ctx)
		errPhase := phase.end(ctx)
		after, errAfter := w.allCPU(ctx)
		usage, err := w.relay.Usage()
		if err := errors.Join(errBefore, errPhase, errAfter, err); err != nil {
			return err
		}
		seconds := time.Since(began).Seconds()
		_, _ = fmt.Fprintf(out, "| 1 000 events/s, %s | %.0f s | %.1f %% of a core | %d MiB |\n",
			phase.name, seconds, 100*float64(after-before)/seconds, usage.PeakRSSBytes>>20)
	}
	return nil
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
func (w *world) allCPU(ctx context.Context) (figure, error) {
	var pids []int
	err := w.admin.QueryRow(ctx, `SELECT array_agg(pid) || split_part(pg_read_file('postmaster.pid'), E'\n', 1)::int
		FROM pg_stat_activity`).Scan(&pids)
	total, errBroker := w.brokerCPU()
	for _, pid := range append(pids, w.relay.PID()) {
		stat, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat") // the postmaster counts a backend that has just ended
		if _, rest, found := strings.Cut(string(stat), ") "); found {
			for _, field := range strings.Fields(rest)[11:15] { // utime, stime, cutime, cstime
				ticks, _ := strconv.Atoi(field)
				total += figure(ticks) / 100
			}
		}
	}
	return total, errors.Join(err, errBroker)
}
