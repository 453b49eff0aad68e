package main

import (
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/mutant"
)

// guard is a fault of testdata/mutants/guards.txt, with the test that catches it.
type guard struct {
	kind, fault string
	pkg, proof  string // the folder of a package, and a pattern for -run
	text        string // of the failure
}

func guards() []guard {
	return []guard{
		{
			"neighbour", "attached-partition-overlooked",
			"balance", "^TestHealSendsTheRowsOfAnAttachedPartition$", "has sent 1 of 2 events",
		},
		{
			"deletion", "partition-not-locked",
			"retention", "^TestRowThatCommitsDuringTheDropStays$/in_a_leftover", "table y2020 is gone",
		},
		{
			"limit", "uncounted-events-ignored",
			"slot", "^TestDropRefusesASingleEvent$", "gone, with an event undelivered",
		},
		{
			"clause", "unstored-duty-ignored",
			"balance", "^TestRepairStopsAtARefusedWrite$/^short_path$/duty", "has not stopped at the write of the duty",
		},
	}
}

// runGuards checks that the proof of each guard passes, and fails with its fault. The tests of a package are compiled
// once, with all faults, and only if a subtest needs them.
func runGuards(t *testing.T) {
	t.Helper()
	root, err := mutant.Repository(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	bugs, err := mutant.ReadDir("testdata/mutants", "guards")
	if err != nil {
		t.Fatal(err)
	}
	builds := map[string]func() (string, error){}
	for _, g := range guards() {
		if builds[g.pkg] == nil {
			dir := t.TempDir()
			builds[g.pkg] = sync.OnceValues(func() (string, error) {
				return bugs[0].BuildTests(t.Context(), root, dir, "./"+g.pkg)
			})
		}
		build := builds[g.pkg]
		t.Run(g.kind+"/"+g.fault, func(t *testing.T) {
			t.Parallel()
			program, err := build()
			if err != nil {
				t.Fatal(err)
			}
			prove := func(fault string) (string, error) {
				cmd := exec.CommandContext(t.Context(), program, "-test.run="+g.proof)
				cmd.Dir = filepath.Join(root, g.pkg)
				cmd.Env = append(sandbox.QuickEnviron(), "MUTANT="+fault)
				out, err := cmd.CombinedOutput()
				return string(out), err
			}
			if out, err := prove(""); err != nil {
				t.Fatalf("without the fault: %v\n%s", err, out)
			}
			if out, err := prove(g.fault); err == nil || !strings.Contains(out, g.text) {
				t.Errorf("with the fault: %v, want a failure with %q:\n%s", err, g.text, out)
			}
		})
	}
}
