package main

import (
	"errors"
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
	if err := run(t.Context(), options{seed: 1, rounds: 4, parallel: 2}, t.Output()); err != nil {
		t.Error(err)
	}
}

// skipEvents leaves rows that the slot has passed and the stream never got.
func skipEvents(r *round) {
	r.damaged = true
	r.advanceSlot()
	r.catchUp()
}

// awaitOld waits until all rows are older than the duplicate window.
func awaitOld(r *round) {
	r.await("the rows are old", func() bool {
		return len(column[int](r, "SELECT 1 FROM outbox WHERE created_at > now() - $1::interval", window)) == 0
	})
}

// scripts expose the mutant of each check, whatever the timing.
var scripts = map[check]func(*round){
	noLoss:      func(r *round) { skipEvents(r); awaitOld(r); r.prune(); r.checkNoLoss() },
	trueVerdict: func(r *round) { skipEvents(r); r.verify() },
	noResend: func(r *round) {
		r.stop()
		cfg := r.streamInfo().Config
		cfg.MaxMsgs = 1
		get(r.js.UpdateStream(r.ctx, cfg))
		r.removes = true
		r.insert("order", 3)
		r.catchUp()
		r.await("the duplicate window lets a resent event in", func() bool { r.repairTwice(); return r.repaired > 0 })
	},
}

// Each check has a mutant of its name.
func TestOracleCatchesMutants(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	root, err := mutant.Repository(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for c, script := range scripts {
		t.Run(string(c), func(t *testing.T) {
			mutants, err := mutant.ReadDir("testdata/mutants", string(c))
			if err != nil {
				t.Fatal(err)
			}
			o := options{rounds: 1, script: script}
			if o.relay, err = mutants[0].Build(t.Context(), root, t.TempDir(), "."); err != nil {
				t.Fatal(err)
			}
			if err := run(t.Context(), o, t.Output()); !errors.Is(err, c) {
				t.Errorf("got %v, want a violation of %s", err, c)
			}
		})
	}
}
