package main

import (
	"bytes"
	"os/exec"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// The output is that of the real go test and the real markers, so a change to either fails here.
func TestListsWhatNoMarkerHasSkipped(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	run := exec.CommandContext(t.Context(), "go", "test", "-json", "-vet=off", "-count=2", "./testdata/sample")
	run.Env = append(sandbox.QuickEnviron(), "RELAY_TEST_RACED=later")
	out, err := run.Output()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	found, err := read(bytes.NewReader(out))
	if err != nil {
		t.Fatal(err)
	}
	const want = `Skipped for want of something:
  the test gives no reason
      test/skipped/testdata/sample TestSilent
  there is no shell
      test/skipped/testdata/sample TestShells/fish
      test/skipped/testdata/sample TestShells/zsh
`
	if got := found.String(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestRefusesOtherOutput(t *testing.T) {
	t.Parallel()
	if _, err := read(strings.NewReader("ok  \trelay\t0.1s\n")); err == nil {
		t.Error("the plain output of go test has passed for a run without skips")
	}
}
