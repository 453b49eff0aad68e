package main

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/mutant"
	"github.com/relay/relay/test/rig"
	"github.com/relay/relay/test/setups"
)

func TestMain(m *testing.M) {
	if rig.IsRelay() {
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

// keepOneMessage has three more events delivered to a stream that keeps only the last.
func keepOneMessage(r *round) {
	r.stop()
	cfg := r.streamInfo().Config
	cfg.MaxMsgs = 1
	get(r.js.UpdateStream(r.ctx, cfg))
	r.removes = true
	r.insert("order", 3)
	r.catchUp()
}

// Each check catches a fault of testdata/mutants/switched.txt, whatever the timing.
func TestOracleCatchesMutants(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	root, err := mutant.Repository(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	mutants, err := mutant.ReadDir("testdata/mutants", "switched")
	if err != nil {
		t.Fatal(err)
	}
	binary, err := mutants[0].Build(t.Context(), root, t.TempDir(), ".")
	if err != nil {
		t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	noLedger := setups.Setup{setups.RandomUUID, setups.Limits, setups.Kept, setups.DefaultTable, setups.NoState, setups.NoFault}
	for _, c := range []struct {
		fault  string
		want   check
		text   string // of the failure, to tell the parts of a check apart
		setup  setups.Setup
		script func(*round)
	}{
		{"missing-is-presumed", noLoss, "deleted the rows", nil, func(r *round) { skipEvents(r); awaitOld(r); r.prune(); r.checkNoLoss() }},
		{"verify-exits-0", trueVerdict, "exits 0", nil, func(r *round) { skipEvents(r); r.verify() }},
		{"missing-is-presumed", trueVerdict, "presumed", nil, func(r *round) { skipEvents(r); r.insert("bad topic", 1); r.verifyCaughtUp() }},
		{"status-exits-0", trueStatus, "exits 0", nil, func(r *round) { skipEvents(r); r.audit() }},
		{"expired-is-removed", noAlarm, "missing", nil, func(r *round) { keepOneMessage(r); r.verify() }},
		// The other rows have an excuse, which must cover neither the last row nor another alarm.
		{"stored-is-unknown", noAlarm, "unknown on a healthy", noLedger, func(r *round) { keepOneMessage(r); r.verifyCaughtUp() }},
		{"status-exits-3", noAlarm, "status exits 3", noLedger, func(r *round) { keepOneMessage(r); r.audit() }},
		{"expired-is-removed", noResend, "resent", nil, func(r *round) {
			keepOneMessage(r)
			r.await("the duplicate window lets a resent event in", func() bool { r.repairTwice(); return r.repaired > 0 })
		}},
		{"repair-sends-nothing", recovers, "did not lead back", nil, func(r *round) { skipEvents(r); r.recover() }},
		{"expired-is-presumed", sameAnswer, "verify", nil, func(r *round) { keepOneMessage(r); r.beside = self; r.verify() }},
		{"rule-is-renamed", sameAnswer, "trace: .rule", nil, func(r *round) { r.beside = self; r.verify() }},
		{"verify-repairs", readOnly, "relay verify", nil, func(r *round) { skipEvents(r); r.stop(); r.beside = self; r.compareBeside() }},
	} {
		t.Run(string(c.want)+"/"+c.fault, func(t *testing.T) {
			t.Parallel()
			o := options{rounds: 1, relay: binary, script: c.script, scripted: c.setup, env: []string{"MUTANT=" + c.fault}}
			if c.setup == nil {
				o.scripted = setups.Plain()
			}
			if err := run(t.Context(), o, t.Output()); !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.text) {
				t.Errorf("got %v, want a violation of %s with %q", err, c.want, c.text)
			}
		})
	}
}
