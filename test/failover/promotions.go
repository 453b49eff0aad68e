//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"

	"github.com/relay/relay/test/setups"
)

// end is a way in which a primary goes.
type end string

const (
	switchover end = "switchover" // a clean shutdown
	crash      end = "crash"
	lagging    end = "lagging-crash" // while the standby is behind
	frozen     end = "frozen"        // its connections stay open, and the standby is promoted while the leader's session lasts
)

var ends = []end{switchover, crash, lagging, frozen}

func (e end) String() string { return string(e) }

// circumstances are what a seed draws besides the set-up.
type circumstances struct {
	end         end
	multiHost   bool // otherwise one address switches
	commitTimes bool // track_commit_timestamp
	twice       bool // with --short-path, a second failover follows
	advances    bool // the promotion advances the sequence of the ids, as the manual advises
}

func drawCircumstances(seed uint64, s setups.Setup, ends []end) circumstances {
	random := rand.New(rand.NewPCG(seed, 1))
	return circumstances{
		end: ends[random.IntN(len(ends))], multiHost: seed%2 == 0, commitTimes: random.IntN(4) > 0,
		advances: random.IntN(2) == 0 && s.Has(setups.Bigserial), twice: random.IntN(2) == 0,
	}
}

func (c circumstances) String() string {
	words := []string{c.end.String(), "switching-address"}
	if c.multiHost {
		words[1] = "multi-host"
	}
	if !c.commitTimes {
		words = append(words, "no-commit-times")
	}
	if c.advances {
		words = append(words, "setval")
	}
	return strings.Join(words, " ")
}

// mostFurtherSeeds bounds the promotions that are added for a case that the others have not had. About a quarter of the
// set-ups can have a late event.
const mostFurtherSeeds = 40

// newPromotion returns the promotion of o.seed.
func newPromotion(o options, drawn setups.Setup, out io.Writer) *promotion {
	return &promotion{
		run:           run{options: o, setup: setup{name: fmt.Sprint("seed-", o.seed)}, drawn: drawn, out: out, brief: true},
		circumstances: drawCircumstances(o.seed, drawn, o.ends),
		migrating:     newMigrating(o.seed),
	}
}

// promoteAll plays the promotions of plain PostgreSQL, each on servers of its own.
func promoteAll(ctx context.Context, o options, out io.Writer) error {
	generator := setups.NewGenerator(setups.WithoutFaults())
	all := playSeeds(ctx, o, generator, out, func(p *promotion) { p.err = p.play(ctx, p.plot) })
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	errs := []error{reportPromotions(out, all), reportCases(out, o, all)}
	_, err := io.WriteString(out, "\n"+generator.Coverage())
	errs = append(errs, err, countRoundTrips(ctx, o, out))
	for _, p := range all {
		if p.err != nil {
			errs = append(errs, fmt.Errorf("%s (%s, %s): %w", p.setup, p.drawn, p.circumstances, p.err))
		}
	}
	return errors.Join(errs...)
}

// playSeeds plays the promotions that o asks for. Neither chance nor a busy moment may fail the run, so it then adds
// seeds while a case is missing, and repeats each promotion that was merely slow.
func playSeeds(ctx context.Context, o options, generator *setups.Generator, out io.Writer, play func(*promotion)) (all []*promotion) {
	draw := func() *promotion {
		var drawn setups.Setup
		o.seed, drawn = generator.Next(o.seed, o.only)
		p := newPromotion(o, drawn, out)
		all = append(all, p)
		o.seed++
		return p
	}
	var playing sync.WaitGroup
	turns := make(chan struct{}, o.parallel)
	for len(all) < o.promotions && ctx.Err() == nil {
		p := draw()
		turns <- struct{}{}
		playing.Go(func() {
			defer func() { <-turns }()
			play(p)
		})
	}
	playing.Wait()
	for i := 0; i < len(all) && ctx.Err() == nil; i++ {
		if p := all[i]; p.onlySlow {
			p.say("only the rate was too low, so this seed is repeated alone")
			all[i] = newPromotion(p.options, p.drawn, out)
			play(all[i])
		}
		if isLast := i == len(all)-1; isLast && needsFurtherSeed(o, all) {
			play(draw())
		}
	}
	return all
}

// needsFurtherSeed reports whether the run would fail only for a case that no promotion has had, and may still draw.
func needsFurtherSeed(o options, all []*promotion) bool {
	failed := slices.ContainsFunc(all, func(p *promotion) bool { return p.err != nil })
	return !failed && len(all) < o.promotions+mostFurtherSeeds && reportCases(io.Discard, o, all) != nil
}

// reportCases prints how often the cases of --short-path and --migrations have occurred, and fails if one has not.
func reportCases(out io.Writer, o options, all []*promotion) (err error) {
	if o.shortPath {
		err = reportPaths(out, all)
	}
	if o.migrations {
		err = errors.Join(err, reportMigrations(out, all))
	}
	return err
}
