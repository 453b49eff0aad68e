package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// measureCommands measures the commands that compare table and stream, before and after a purge.
func measureCommands(ctx context.Context, s *servers, cfg config) (*table, error) {
	const window = "1s" // the stream must have forgotten the ids that a repair sends again
	t := &table{
		Caption: fmt.Sprintf("%d small rows, `--duplicate-window %s`.", cfg.events, window),
		columns: []column{{"seconds", 1}, {"CPU seconds", 1}, {"peak MiB", 0}},
	}
	return t, withDelivered(ctx, s, cfg, setup{label: "commands", stream: []string{"--duplicate-window", window}}, func(l *lane) error {
		run := func(label, want string, args ...string) func() error {
			return func() error { return l.command(ctx, t, label, want, args) }
		}
		count := func(key string, n int) string { return fmt.Sprintf(`"%s": %d,`, key, n) }
		tenth := cfg.events / 10
		return inOrder(
			func() error { return pause(ctx, 2*time.Second) }, // the window passes
			run("`verify`", count("stored", cfg.events), "verify"),
			func() error { return l.verifyAgainst(ctx, t, count("stored", cfg.events)) },
			run("`outbox prune --dry-run`", count("rows", cfg.events), "outbox", "prune", "--older-than", window, "--dry-run"),
			run("`trace`", `"sequence"`, "trace", fmt.Sprintf("00000000-0000-0000-0000-%012x", cfg.events/2)),
			func() error { return l.into.Purge(ctx, jetstream.WithPurgeSequence(uint64(tenth+1))) },
			run("`verify`, a tenth purged", count("missing", tenth), "verify"),
			func() error {
				return l.underLoad(ctx, load{500, 1}, run("`repair` of those, beside 500 events/s", count("sent", tenth), "repair", "--yes"))
			},
			func() error { return l.longestWait(ctx, t, cfg.events-tenth) },
			func() error { return l.into.Purge(ctx) },
			run("`verify`, all purged", count("stored", 0), "verify"),
			run("`repair` of all", count("missing", 0), "repair", "--yes"),
		)
	})
}

// verifyAgainst runs verify in turns with the program of --against, on the same table and stream.
func (l *lane) verifyAgainst(ctx context.Context, t *table, want string) error {
	if l.cfg.against == "" {
		return nil
	}
	setups := []setup{{label: "relay", against: true}, l.cfg.release()}
	all, err := inTurns(l.cfg.turns, labels(setups), func(_, i int) (cost, error) {
		other := *l
		other.setup = setups[i]
		return other.costOf(ctx, want, "verify")
	})
	for i, turns := range all {
		t.addFor(setups[i], fmt.Sprintf("`%s verify`, %s", setups[i].label, l.cfg.turnsText()), median(turns, func(c cost) figure { return c.seconds }),
			median(turns, func(c cost) figure { return c.cpu }), median(turns, func(c cost) figure { return c.rss }))
	}
	return err
}

// cost is what a process has needed for a job.
type cost struct {
	seconds, cpu figure
	rss          figure // peak, in MiB
}

// command adds the cost of a relay command to the table.
func (l *lane) command(ctx context.Context, t *table, label, want string, args []string) error {
	c, err := l.costOf(ctx, want, args...)
	if err != nil {
		return fmt.Errorf("%s: %w", label, err)
	}
	t.add(label, c.seconds, c.cpu, c.rss)
	return nil
}

// costOf runs a relay command. Its JSON must contain want, which shows that it did the work.
func (l *lane) costOf(ctx context.Context, want string, args ...string) (cost, error) {
	out, c, err := l.output(ctx, args...)
	if err == nil && !strings.Contains(out, want) {
		err = fmt.Errorf("it does not report %s: %s", want, out)
	}
	return c, err
}

// output runs a relay command, and returns its JSON.
func (l *lane) output(ctx context.Context, args ...string) (string, cost, error) {
	var out strings.Builder
	cfg, began := l.process(append(args, "--json")...), time.Now()
	cfg.Stdout = &out
	p, err := sandbox.StartProcess(ctx, cfg)
	if err != nil {
		return "", cost{}, err
	}
	defer func() { _ = p.Close() }()
	rss := unknown()
	for p.Running() { // for an ended process Linux tells the larger of its own peak and its parent's
		if usage, err := p.Usage(); err == nil && usage.RSSBytes > 0 {
			rss = mebibytes(usage.PeakRSSBytes)
		}
		if err := pause(ctx, 20*time.Millisecond); err != nil {
			return "", cost{}, err
		}
	}
	if out.Len() == 0 {
		return "", cost{}, fmt.Errorf("it reports nothing: %s", p.Tail())
	}
	usage, err := p.Usage()
	return out.String(), cost{figure(time.Since(began).Seconds()), figure(usage.CPU.Seconds()), rss}, err
}

// longestWait adds the highest latency among the events that follow so many old ones in the stream.
func (l *lane) longestWait(ctx context.Context, t *table, old int) error {
	var n int
	err := pgx.BeginFunc(ctx, l.conn, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "LOCK outbox IN SHARE MODE") // an interrupted writer may still commit
		return errors.Join(err, tx.QueryRow(ctx, "SELECT count(*) FROM outbox").Scan(&n))
	})
	if err == nil {
		_, err = l.until(ctx, n)
	}
	if err != nil {
		return err
	}
	all, err := l.latencies(ctx, n)
	if len(all) > old {
		t.add("longest wait of a new event meanwhile", slices.Max(all[old:])/1000, unknown(), unknown())
	}
	return err
}
