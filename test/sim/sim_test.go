package main

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// fixedSeeds is how many schedules are the same in each run.
const fixedSeeds = 400

const (
	quickTime = 3 * time.Second // for the fixed schedules, unless all of them must run
	freshTime = 8 * time.Second
)

// TestSeeds runs the same schedules each time, and in a full run also some that nobody has run before. A long run has all
// fixed schedules, however slow the machine is.
// A quick run has as many as its budget allows, and so has the race detector, which makes each ten times as slow.
func TestSeeds(t *testing.T) {
	defer oneCore()()
	runsAll := sandbox.Thorough() && !harness.Race
	began := time.Now()
	n := uint64(0)
	for n < fixedSeeds && (runsAll || time.Since(began) < quickTime) {
		n++
		try(t, draw(n))
	}
	t.Logf("seeds 1 to %d", n)
	if !sandbox.FreshSeeds() {
		return
	}
	first := uint64(time.Now().Unix()) * 1_000_000 //nolint:gosec // positive
	fresh := uint64(0)
	for began = time.Now(); time.Since(began) < freshTime; fresh++ {
		try(t, draw(first+fresh))
	}
	t.Logf("%d fresh seeds from %d", fresh, first)
}

// TestCorpus runs every schedule that has ever failed, cut down to the steps that mattered.
func TestCorpus(t *testing.T) {
	defer oneCore()()
	paths, err := filepath.Glob("testdata/corpus/*.json")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no corpus: %v", err)
	}
	for _, path := range paths {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".json"), func(t *testing.T) {
			plan, err := readPlan(path)
			if err != nil {
				t.Fatal(err)
			}
			for range 3 { // what Go leaves to chance differs
				try(t, plan)
			}
		})
	}
}

// oneCore makes schedules as repeatable as they are outside of a test, and returns what ends that.
func oneCore() func() {
	old := runtime.GOMAXPROCS(1)
	return func() { runtime.GOMAXPROCS(old) }
}

func try(t *testing.T, plan Plan) {
	t.Helper()
	res := run(t, plan)
	if res.violation == nil {
		return
	}
	path := filepath.Join(t.ArtifactDir(), "history.txt")
	var text strings.Builder
	printResult(&text, plan, res)
	if err := os.WriteFile(path, []byte(text.String()), 0o600); err != nil {
		t.Error(err)
	}
	t.Fatalf("seed %d: %v\n%s\nagain: go run ./test/sim --show %d", plan.Seed, res.violation, lastLines(text.String(), 60), plan.Seed)
}

// lastLines returns the last n lines of a text.
func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}
