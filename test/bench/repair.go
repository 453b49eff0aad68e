package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// repairFigures are the results of comparing and repairing.
type repairFigures struct {
	Rows        int    `json:"rows"`
	Verify      figure `json:"verify_seconds"`
	VerifyRSS   figure `json:"verify_rss_peak_mib"`
	Trace       figure `json:"trace_seconds"` // the slowest of some, for rows all over the table
	Missing     int    `json:"missing"`       // messages removed one by one, all over the stream
	Repair      figure `json:"repair_seconds"`
	RepairRSS   figure `json:"repair_rss_peak_mib"`
	Purged      int    `json:"purged"`        // the oldest messages, removed at once
	PurgeRepair figure `json:"purge_seconds"` // for the repair of these, beside the relay and a steady flow
	Delay       figure `json:"slowest_ms"`    // from the commit to the stream, of an ordinary event meanwhile
	Sent        [2]int `json:"sent"`          // by the two repairs
}

func (f repairFigures) print(out io.Writer) error {
	t := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	for _, row := range [][2]string{
		{fmt.Sprintf("relay verify, %s rows", words(f.Rows)), f.Verify.text("%.1f s") + f.VerifyRSS.text(", %.0f MiB")},
		{"relay trace, the slowest of " + strconv.Itoa(traces), f.Trace.text("%.2f s")},
		{fmt.Sprintf("relay repair, %s missing among them, %d sent", words(f.Missing), f.Sent[0]), f.Repair.text("%.1f s") + f.RepairRSS.text(", %.0f MiB")},
		{fmt.Sprintf("relay repair, %s missing at the begin, %d sent", words(f.Purged), f.Sent[1]), f.PurgeRepair.text("%.1f s")},
		{"slowest ordinary event meanwhile", f.Delay.text("%.0f ms")},
	} {
		_, _ = fmt.Fprintf(t, "%s\t%s\n", row[0], row[1])
	}
	return t.Flush()
}

const dupeWindow = "1s" // the stream must have forgotten the ids that a repair sends again

// measureRepair compares a table with its stream, and repairs the stream twice.
func measureRepair(ctx context.Context, cfg config) (f repairFigures, err error) {
	s, err := startServers(ctx, cfg)
	if err != nil {
		return f, err
	}
	defer func() { err = errors.Join(err, s.close(context.WithoutCancel(ctx))) }()
	w, err := newWorld(ctx, s, cfg, "--duplicate-window", dupeWindow)
	if err != nil {
		return f, err
	}
	defer func() { err = errors.Join(err, w.close(context.WithoutCancel(ctx))) }()
	if err := w.makeSlot(ctx); err != nil {
		return f, err
	}
	cfg.report("backlog: %d events", cfg.events)
	if err := w.backlog(ctx, 0); err != nil {
		return f, err
	}
	if _, err := w.drain(ctx); err != nil {
		return f, err
	}
	f.Rows, f.Missing, f.Purged = cfg.events, 1000, 40_000
	if f.Trace, err = w.trace(ctx); err != nil {
		return f, err
	}
	cfg.report("trace: %.2f s", f.Trace)
	cfg.report("verify")
	if f.Verify, f.VerifyRSS, _, err = w.balance(ctx, "verify"); err != nil {
		return f, err
	}
	if err := w.remove(ctx, f.Missing); err != nil {
		return f, err
	}
	cfg.report("repair of %d events", f.Missing)
	if f.Repair, f.RepairRSS, f.Sent[0], err = w.balance(ctx, "repair", "--yes"); err != nil {
		return f, err
	}
	return f, w.repairBeside(ctx, &f)
}

const traces = 20

// trace looks for events all over the table, and returns the longest time that this took.
func (w *world) trace(ctx context.Context) (slowest figure, err error) {
	rows, err := w.conn.Query(ctx, `SELECT id::text FROM outbox TABLESAMPLE BERNOULLI (least(100, $1::float8 * 200 / $2::int))
		ORDER BY random() LIMIT $1`, traces, w.cfg.events)
	if err != nil {
		return 0, err
	}
	ids, err := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, id := range ids {
		seconds, _, _, failed := w.balance(ctx, "trace", id)
		slowest, err = max(slowest, seconds), errors.Join(err, failed)
	}
	return slowest, err
}

// remove deletes messages at random places, and waits until the stream has forgotten their ids.
func (w *world) remove(ctx context.Context, n int) error {
	stream, err := w.js.Stream(ctx, w.name)
	if err != nil {
		return err
	}
	for _, at := range rand.Perm(w.cfg.events)[:n] {
		if err := stream.DeleteMsg(ctx, uint64(at+1)); err != nil {
			return err
		}
	}
	return pause(ctx, 3*time.Second)
}

// repairBeside purges the oldest messages, and repairs the stream during a steady flow of events.
func (w *world) repairBeside(ctx context.Context, f *repairFigures) error {
	stream, err := w.js.Stream(ctx, w.name)
	if err != nil {
		return err
	}
	if err := stream.Purge(ctx, jetstream.WithPurgeSequence(uint64(f.Purged+1))); err != nil {
		return err
	}
	if err := pause(ctx, 3*time.Second); err != nil {
		return err
	}
	before, err := w.state(ctx, w.name)
	if err != nil {
		return err
	}
	w.cfg.report("repair of %d events beside the relay", f.Purged)
	flow, stop := context.WithCancel(ctx)
	var writer sync.WaitGroup
	writer.Go(func() { _ = w.write(flow, load{rate: 500, perTx: 1}, 1<<30) }) // it ends with the flow
	f.PurgeRepair, _, f.Sent[1], err = w.balance(ctx, "repair", "--yes")
	stop()
	writer.Wait()
	if err != nil {
		return err
	}
	f.Delay, err = w.slowest(ctx, before.LastSeq+1)
	return err
}

// cost is what one command took.
type cost struct{ seconds, cpu, rss figure }

// command runs a relay command in a process of its own, and returns its JSON.
func (w *world) command(ctx context.Context, command ...string) (c cost, answer []byte, err error) {
	out, err := os.CreateTemp("", "relay-bench-*.json")
	if err != nil {
		return c, nil, err
	}
	defer func() { _ = errors.Join(out.Close(), os.Remove(out.Name())) }()
	began := time.Now()
	p, err := sandbox.StartProcess(ctx, sandbox.ProcessConfig{
		Path: w.cfg.relay, Args: append(append(w.runArgs()[1:], "--json"), command...), Env: []string{childEnv + "=" + childRelay}, Stdout: out,
	})
	if err != nil {
		return c, nil, err
	}
	defer func() { _ = p.Close() }()
	for p.Running() {
		if usage, err := p.Usage(); err == nil {
			c.rss, c.cpu = max(c.rss, figure(usage.PeakRSSBytes)/(1<<20)), max(c.cpu, figure(usage.CPU.Seconds()))
		}
		if err := pause(ctx, 20*time.Millisecond); err != nil {
			return c, nil, err
		}
	}
	c.seconds = figure(time.Since(began).Seconds())
	if answer, err = os.ReadFile(out.Name()); err == nil && !json.Valid(answer) {
		err = fmt.Errorf("relay %s: %s%s", command[0], answer, p.Tail())
	}
	return c, answer, err
}

// balance runs a command after which no event may be missing.
func (w *world) balance(ctx context.Context, command ...string) (seconds, rss figure, sent int, err error) {
	var answer struct {
		Sent    int
		Balance struct{ Missing int }
		Missing int
	}
	c, text, err := w.command(ctx, command...)
	if err == nil {
		err = json.Unmarshal(text, &answer)
	}
	if err == nil && answer.Missing+answer.Balance.Missing > 0 {
		err = fmt.Errorf("relay %s: events are still missing: %s", command[0], text)
	}
	return c.seconds, c.rss, answer.Sent, err
}

// slowest returns the longest time from the commit of an ordinary event to the stream.
func (w *world) slowest(ctx context.Context, from uint64) (ms figure, err error) {
	state, err := w.state(ctx, w.name)
	if err != nil {
		return 0, err
	}
	err = w.messages(ctx, from, int(state.LastSeq+1-from), func(m jetstream.Msg, delay float64) {
		if m.Headers().Get("Relay-Repaired") == "" {
			ms = max(ms, figure(delay))
		}
	})
	return ms, err
}
