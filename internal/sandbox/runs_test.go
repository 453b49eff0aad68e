package sandbox

import (
	"flag"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// setRun replaces the variables that select a run with settings such as "RELAY_TEST_RUN=long".
func setRun(t *testing.T, settings string) {
	t.Helper()
	for _, name := range []string{runEnv, fullEnv, longEnv, racedEnv} {
		t.Setenv(name, "")
	}
	for setting := range strings.FieldsSeq(settings) {
		name, value, _ := strings.Cut(setting, "=")
		t.Setenv(name, value)
	}
}

func TestGoTestAndCISelectTheSameRun(t *testing.T) {
	const misspelt = "RELAY_TEST_RUN=lnog: want quick, long or full"
	for settings, want := range map[string]string{
		"RELAY_TEST_RUN=quick":                   "quick",
		"RELAY_TEST_RUN=long":                    "long",
		"RELAY_TEST_RUN=race":                    "long",
		"RELAY_TEST_RUN=full":                    "full",
		"RELAY_TEST_FULL=1":                      "full",
		"RELAY_TEST_LONG=1":                      "full",
		"RELAY_TEST_RUN=quick RELAY_TEST_FULL=1": "full",
		"RELAY_TEST_RUN=lnog":                    misspelt,
		"RELAY_TEST_RUN=lnog RELAY_TEST_FULL=1":  misspelt,
	} {
		setRun(t, settings)
		r, err := parseRun(os.Getenv)
		got := r.String()
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s: go test has %q, want %q", settings, got, want)
		}
		out, err := exec.CommandContext(t.Context(), "bash", "../../.ci/selected-run").CombinedOutput()
		if string(out) != want+"\n" || (err != nil) != (want == misspelt) {
			t.Errorf("%s: .ci/run has %q, want %q: %v", settings, out, want, err)
		}
	}
}

// skipRecorder notes a skip instead of ending the test.
type skipRecorder struct {
	testing.TB
	skipped bool
}

func (r *skipRecorder) Skip(...any)          { r.skipped = true }
func (r *skipRecorder) Skipf(string, ...any) { r.skipped = true }

func TestRunsIncludeTheirTests(t *testing.T) {
	pattern := flag.Lookup("test.run").Value // it would override each marker
	defer func(before string) { _ = pattern.Set(before) }(pattern.String())
	if err := pattern.Set(""); err != nil {
		t.Fatal(err)
	}
	for settings, want := range map[string][]string{
		"":                    nil,
		"RELAY_TEST_RUN=long": {"Long", "Raced"},
		"RELAY_TEST_RUN=full": {"Long", "Raced", "Full"},

		"RELAY_TEST_RUN=long RELAY_TEST_RACED=later": {"Long"},
		"RELAY_TEST_RUN=quick RELAY_TEST_RACED=now":  {"Raced"},
	} {
		setRun(t, settings)
		for name, mark := range map[string]func(testing.TB){"Long": Long, "Raced": Raced, "Full": Full} {
			test := &skipRecorder{TB: t}
			mark(test)
			if test.skipped == slices.Contains(want, name) {
				t.Errorf("%q skips a test that calls %s: %v", settings, name, test.skipped)
			}
		}
	}
}
