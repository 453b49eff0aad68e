package sandbox

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

const (
	runEnv  = "RELAY_TEST_RUN"
	longEnv = "RELAY_TEST_LONG"
)

// run is a selection of tests. A test says in its first lines which runs it belongs to:
//
//	           quick  long  race  full
//	nothing      x     x     x     x
//	[Long]             x           x
//	[Raced]                  x     x
//	[Full]                         x
type run string

const (
	quickRun run = "quick"
	longRun  run = "long"
	raceRun  run = "race"
	fullRun  run = "full"
)

// parseRun returns the run that the values of RELAY_TEST_RUN and RELAY_TEST_LONG select.
func parseRun(name, long string) (run, error) {
	if name == "" && long != "" {
		return fullRun, nil
	}
	r := cmp.Or(run(name), quickRun)
	if !slices.Contains([]run{quickRun, longRun, raceRun, fullRun}, r) {
		return "", fmt.Errorf("%s=%s: want quick, long, race or full", runEnv, name)
	}
	return r, nil
}

// thisRun returns the run that the environment selects. A misspelt name must not pass as a quick run.
func thisRun() run {
	r, err := parseRun(os.Getenv(runEnv), os.Getenv(longEnv))
	if err != nil {
		panic(err)
	}
	return r
}

// includes reports whether r has the tests that belong to own.
func (r run) includes(own run) bool { return r == own || r == fullRun }

// belongsTo skips the test unless this run includes it, or -run has selected it.
func belongsTo(t testing.TB, own run) {
	t.Helper()
	selected := flag.Lookup("test.run").Value.String() != ""
	if !selected && !thisRun().includes(own) {
		t.Skipf("runs with %s=%s, or with -run", runEnv, own)
	}
}

// Long begins a test that is slow, or starts servers for one more variant of a guarantee.
func Long(t testing.TB) {
	t.Helper()
	belongsTo(t, longRun)
}

// Raced is [Long] for a test of code that runs goroutines. .ci/run runs it with the race detector.
func Raced(t testing.TB) {
	t.Helper()
	belongsTo(t, raceRun)
}

// Full begins a test for which .ci/run has no time, unless it is a full run.
func Full(t testing.TB) {
	t.Helper()
	belongsTo(t, fullRun)
}

// LongExcept is [Long] for the cases of a table test, except for the subtests with these names.
func LongExcept(t testing.TB, quick ...string) {
	t.Helper()
	if !isCase(t, quick) {
		Long(t)
	}
}

// FullExcept is [Full] for the cases of a table test, except for the subtests with these names.
func FullExcept(t testing.TB, kept ...string) {
	t.Helper()
	if !isCase(t, kept) {
		Full(t)
	}
}

// isCase reports whether t is a subtest with one of the names.
func isCase(t testing.TB, names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool {
		return strings.HasSuffix(t.Name(), "/"+strings.ReplaceAll(name, " ", "_"))
	})
}

// Scale returns the size of a test: thorough if [Thorough], otherwise quick.
func Scale[T any](quick, thorough T) T {
	if Thorough() {
		return thorough
	}
	return quick
}

// Thorough reports whether tests have their larger sizes. The race detector makes them slow enough without.
func Thorough() bool { return thisRun().includes(longRun) }

// FreshSeeds reports whether tests draw seeds that nobody has run before. Only a full run does, so that elsewhere an
// old and rare bug does not fail an unrelated change.
func FreshSeeds() bool { return thisRun() == fullRun }
