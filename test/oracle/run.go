package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/mutant"
	"github.com/relay/relay/test/rig"
	"github.com/relay/relay/test/setups"
)

// series hands out the rounds of a run, and collects their results. It is safe for concurrent use.
type series struct {
	options
	out io.Writer
	end time.Time

	mu        sync.Mutex
	generator *setups.Generator
	nextSeed  uint64
	started   uint64
	failures  []error
	tallies   map[string]tally
}

// tally sums one count of the rounds.
type tally struct {
	count int
	seeds []uint64 // in which it was not zero
}

// run plays rounds and returns the failures of all of them.
func run(ctx context.Context, o options, out io.Writer) (err error) {
	if err := rig.Isolate(); err != nil {
		return err
	}
	if o.shortPath && o.relay == "" {
		dir, err := os.MkdirTemp("", "short-path")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir) //nolint:errcheck // a temporary folder
		if o.relay, err = mutant.BuildShortPath(ctx, dir, sliceRows); err != nil {
			return err
		}
		o.built = o.relay
	}
	if o.relay == "" {
		if o.relay, err = os.Executable(); err != nil {
			return err
		}
		o.built = o.relay
	}
	template, err := sandbox.StartPostgres(ctx, sandbox.PostgresConfig{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, template.Close()) }()
	if err := template.Stop(ctx, sandbox.Fast); err != nil {
		return err
	}
	_, _ = fmt.Fprintln(out, "PostgreSQL", template.Major())
	s := &series{
		options: o, out: out, end: time.Now().Add(time.Duration(o.seconds) * time.Second),
		generator: setups.NewGenerator(setups.All()), nextSeed: o.seed, tallies: map[string]tally{},
	}
	var players sync.WaitGroup
	for range max(o.parallel, 1) {
		players.Go(func() {
			for r := s.next(ctx); r != nil; r = s.next(ctx) {
				s.finish(r, r.play(template))
			}
		})
	}
	players.Wait()
	if o.shortPath && s.tallies[lateEvents].count == 0 {
		s.failures = append(s.failures, errors.New("no repair took the short path and left an event to the sweep"))
	}
	if o.migrations && !s.gaveWay() {
		s.failures = append(s.failures, errors.New("relay never gave way to a migration"))
	}
	if s.tallies[plannedDrops].count > 0 && s.tallies[vanishedEvents].count == 0 {
		s.failures = append(s.failures, errors.New("no dropped partition took an event out of a repair's plan"))
	}
	s.summarize()
	return errors.Join(append(s.failures, ctx.Err())...)
}

// next returns nil when the run is over.
func (s *series) next(ctx context.Context) *round {
	s.mu.Lock()
	defer s.mu.Unlock()
	more := s.started < s.rounds || s.rounds == 0 && time.Now().Before(s.end)
	if !more || ctx.Err() != nil {
		return nil
	}
	r := &round{options: s.options, ctx: ctx, began: time.Now(), setup: s.scripted, counts: map[string]int{}}
	if s.script == nil {
		r.seed, r.setup = s.generator.Next(s.nextSeed, s.only)
		s.nextSeed = r.seed + 1
	}
	s.started++
	return r
}

func (s *series) finish(r *round, failure error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	verdict := "ok"
	if failure != nil {
		verdict = "FAIL " + failure.Error()
		s.failures = append(s.failures, fmt.Errorf("seed %d: %w\nrepeat: %s", r.seed, failure, r.commandLine()))
	}
	for name, count := range r.counts {
		s.tallies[name] = tally{s.tallies[name].count + count, append(s.tallies[name].seeds, r.seed)}
	}
	_, _ = fmt.Fprintf(s.out, "seed %d (%s): %d events, %d repaired, %d pruned, %.1f s: %s\n",
		r.seed, r.setup, len(r.events), r.repaired, r.pruned, time.Since(r.began).Seconds(), verdict)
	if failure != nil || s.verbose {
		_, _ = io.WriteString(s.out, r.log.String())
	}
}

func (s *series) summarize() {
	const mostSeeds = 3
	_, _ = fmt.Fprintf(s.out, "\n%d rounds, %d failed\n%s", s.started, len(s.failures), s.generator.Coverage())
	line := func(name string) {
		t, such := s.tallies[name], ""
		if t.count > 0 {
			such = fmt.Sprint("; seeds such as ", t.seeds[:min(len(t.seeds), mostSeeds)])
		}
		_, _ = fmt.Fprintf(s.out, "%6d %6d  %s%s\n", t.count, len(t.seeds), name, such)
	}
	_, _ = fmt.Fprintln(s.out, "\n  uses rounds  excuse")
	for _, why := range excuses() {
		line(string(why))
		delete(s.tallies, string(why))
	}
	var counted []string
	if s.shortPath {
		counted = append(counted, shortRepairs, longRepairs, lateEvents)
	}
	if s.migrations {
		counted = append(counted, migrationCounts()...)
	}
	if len(counted) > 0 {
		_, _ = fmt.Fprintln(s.out, "\n count rounds")
	}
	for _, name := range counted {
		line(name)
		delete(s.tallies, name)
	}
	if len(s.tallies) > 0 {
		_, _ = fmt.Fprintln(s.out, "\n times rounds  beside "+s.beside)
	}
	for _, name := range slices.Sorted(maps.Keys(s.tallies)) {
		line(name)
	}
}
