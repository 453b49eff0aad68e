package sandbox

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

const (
	runEnv   = "RELAY_TEST_RUN"
	fullEnv  = "RELAY_TEST_FULL"  // the same as RELAY_TEST_RUN=full
	longEnv  = "RELAY_TEST_LONG"  // likewise
	racedEnv = "RELAY_TEST_RACED" // see [Raced]
)

// run is a selection of tests. Each includes the one before.
type run int

const (
	quickRun run = iota
	longRun
	fullRun
)

func (r run) String() string { return [...]string{"quick", "long", "full"}[r] }

// parseRun returns the largest run that an environment asks for. .ci/selected-run has the same rules.
func parseRun(getenv func(string) string) (run, error) {
	byName := map[string]run{"": quickRun, "quick": quickRun, "long": longRun, "race": longRun, "full": fullRun}
	r, known := byName[getenv(runEnv)]
	if !known {
		return 0, fmt.Errorf("%s=%s: want quick, long or full", runEnv, getenv(runEnv))
	}
	if getenv(fullEnv) != "" || getenv(longEnv) != "" {
		return fullRun, nil
	}
	return r, nil
}

// thisRun returns the run that the environment selects. A misspelt name must not pass as a quick run.
func thisRun() run {
	r, err := parseRun(os.Getenv)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2) //nolint:forbidigo // as for a wrong flag; TestMain has no test that could fail
	}
	return r
}

// QuickEnviron returns the environment for a test program that a test starts, and that must have the quick run.
func QuickEnviron() []string {
	return append(os.Environ(), runEnv+"=quick", fullEnv+"=", longEnv+"=", racedEnv+"=")
}

// belongsTo skips the test unless this run includes it, or -run has selected it.
func belongsTo(t testing.TB, own run) {
	t.Helper()
	selected := flag.Lookup("test.run").Value.String() != ""
	if thisRun() < own && !selected {
		t.Skipf("runs with %s=%s, or with -run", runEnv, own)
	}
}

// Long begins a test that is slow, or starts servers for one more variant of a guarantee.
func Long(t testing.TB) {
	t.Helper()
	belongsTo(t, longRun)
}

// Raced is [Long] for a test of code that runs goroutines. Only .ci/run tells the two apart: it has a plain pass and a
// pass with the race detector, and moves these tests to the second, so that they need not run twice.
// So a test and its subtests must not mix the two markers: neither pass would run such a subtest.
func Raced(t testing.TB) {
	t.Helper()
	switch os.Getenv(racedEnv) {
	case "now":
	case "later":
		t.Skip("runs in the pass with the race detector")
	default:
		Long(t)
	}
}

// Full begins a test, or a costly case of a table test, for which the long run has no time.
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

// Thorough reports whether tests have their larger sizes.
func Thorough() bool { return thisRun() >= longRun }

// FreshSeeds reports whether tests draw seeds that nobody has run before. Only a full run does, so that elsewhere an
// old and rare bug does not fail an unrelated change.
func FreshSeeds() bool { return thisRun() == fullRun }
