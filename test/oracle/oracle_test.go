package main

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/mutant"
)

func TestMain(m *testing.M) {
	if os.Getenv(childEnv) != "" {
		main()
	}
	os.Exit(sandbox.Run(m))
}

func TestOracle(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	if err := run(t.Context(), options{seed: 1, seconds: 30}, t.Output()); err != nil {
		t.Error(err)
	}
}

// Each check has a mutant of its name, whose description begins with the first of two seeds that catch it: "Seed 12: ...".
func TestOracleCatchesMutants(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	root, err := mutant.Repository(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []check{noLoss, trueVerdict, noResend} {
		t.Run(string(c), func(t *testing.T) {
			mutants, err := mutant.ReadDir("testdata/mutants", string(c))
			if err != nil {
				t.Fatal(err)
			}
			o := options{rounds: 2}
			if _, err := fmt.Sscanf(mutants[0].About, "Seed %d:", &o.seed); err != nil {
				t.Fatalf("the description names no seed: %v", err)
			}
			if o.relay, err = mutants[0].Build(t.Context(), root, t.TempDir(), "."); err != nil {
				t.Fatal(err)
			}
			if err := run(t.Context(), o, t.Output()); !errors.Is(err, c) {
				t.Errorf("got %v, want a violation of %s", err, c)
			}
		})
	}
}
