//go:build linux

package main

import (
	"errors"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/relay/relay/test/setups"
)

func TestLedgerFindsEachFault(t *testing.T) {
	for _, tt := range []struct {
		table, stream string
		want          tally
		fails         bool
	}{
		{"a b c d", "a b c d", tally{}, false},
		{"a b d", "a b d", tally{}, false},
		{"a b c d", "a b d c", tally{}, false},
		{"d", "a b d", tally{rolledBack: 2}, false},
		{"a b c d", "a b d", tally{lost: 1}, true},
		{"a b d", "a b d a", tally{duplicated: 1}, true},
		{"a b d", "b a d", tally{reordered: 1}, true},
		{"a b c d", "c a b d", tally{reordered: 2}, true},
		{"a b d", "a b x d", tally{uncommitted: 1}, true},
	} {
		var l ledger
		l.committing("", []string{"a", "b"})
		l.committed()
		l.committing("", []string{"c"}) // in doubt
		l.committing("", []string{"d"})
		l.committed()
		table, stream := strings.Fields(tt.table), strings.Fields(tt.stream)
		for _, id := range stream {
			l.received(id)
		}
		tt.want.rows, tt.want.messages = len(table), len(stream)
		if got := l.compare(table); got != tt.want || (got.err() != nil) != tt.fails {
			t.Errorf("table %q, stream %q: %+v (%v), want %+v", tt.table, tt.stream, got, got.err(), tt.want)
		}
	}
}

func TestOnlyDocumentedLimitsAreExcused(t *testing.T) {
	numeric := setups.Setup{setups.Bigserial, setups.WorkQueue, setups.Kept}
	for _, tt := range []struct {
		setup           setups.Setup
		tally           tally
		reported, fails bool
	}{
		{setups.Plain(), tally{lost: 1}, true, true},
		{setups.Plain(), tally{duplicated: 1}, false, true},
		{numeric, tally{lost: 1}, true, false},
		{numeric, tally{lost: 1}, false, true},
		{numeric, tally{duplicated: 1}, false, false},
		{numeric, tally{reordered: 1}, true, true},
	} {
		if err := tt.tally.excuse(tt.setup, tt.reported).err(); (err != nil) != tt.fails {
			t.Errorf("%s, %+v, reported %t: got %v", tt.setup, tt.tally, tt.reported, err)
		}
	}
}

func TestWhichSeedsArePlayed(t *testing.T) {
	hasCases := func(p *promotion) {
		p.seen.short = 1
		p.seen.late = 1
		p.gaveWay = 1
	}
	fails := func(p *promotion) { p.err = errors.New("a goal is missed") }
	isSlow := func(p *promotion) {
		fails(p)
		p.onlySlow = true
	}
	type plays = map[int]func(*promotion) // by their number
	for name, c := range map[string]struct {
		outcomes       plays
		seeds, repeats int
	}{
		"the cases occur":       {plays{1: hasCases}, 2, 0},
		"they occur late":       {plays{5: hasCases}, 5, 0},
		"they never occur":      {plays{}, 2 + mostFurtherSeeds, 0},
		"a fault":               {plays{1: fails}, 2, 0},
		"a busy moment":         {plays{1: isSlow, 3: hasCases}, 2, 1},
		"a machine that crawls": {plays{1: isSlow, 3: isSlow}, 2, 1},
	} {
		o := options{promotions: 2, parallel: 1, ends: ends, shortPath: true, migrations: true}
		played := 0
		all := playSeeds(t.Context(), o, setups.NewGenerator(setups.WithoutFaults()), io.Discard, func(p *promotion) {
			played++
			if outcome := c.outcomes[played]; outcome != nil {
				outcome(p)
			}
		})
		if len(all) != c.seeds || played != c.seeds+c.repeats {
			t.Errorf("%s: %d seeds are played %d times", name, len(all), played)
		}
	}
}

func TestSlowPromotionWithALossIsNotRepeated(t *testing.T) {
	for lost, want := range []bool{true, false} {
		seen := observed{prediction: "yes", rate: leastRate - 1, tally: tally{lost: lost}}
		if got := seen.missesOnlyTheRate(setups.Plain(), circumstances{}); got != want {
			t.Errorf("with %d lost events: %t", lost, got)
		}
	}
}

func TestManualHasTheTestedRecipes(t *testing.T) {
	manual, err := os.ReadFile("../../docs/high-availability.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, recipe := range []string{ignoreSlot, permanentSlot, syncSlots, strictMode, dropStaleSlot} {
		if !strings.Contains(string(manual), recipe) {
			t.Errorf("the manual lacks:\n%s", recipe)
		}
	}
}
