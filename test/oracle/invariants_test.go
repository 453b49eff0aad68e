package main

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/mutant"
	"github.com/relay/relay/test/setups"
)

// leftToOperator is a check of these scripts only: relay sends nothing unattended where a person must decide.
const leftToOperator check = "left-to-operator"

const noAudit = "0"

// Each script passes with relay as it is, and fails with the faults of testdata/mutants/invariants.txt that break its invariant.
// The guards do the same with tests of single packages.
func TestInvariantsCatchMutants(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	bugs, err := mutant.ReadDir("testdata/mutants", "invariants")
	if err != nil {
		t.Fatal(err)
	}
	runGuards(t)
	dir := t.TempDir()
	build := sync.OnceValues(func() (string, error) {
		return mutant.BuildShortPath(t.Context(), dir, sliceRows, bugs...)
	})
	plain := setups.Plain()
	reusableIDs := setups.Setup{setups.DerivedUUID, setups.WorkQueue, setups.Kept, setups.DefaultTable, setups.Owner, setups.NoFault}
	for _, c := range []struct {
		name   string
		setup  setups.Setup
		script func(*round)
		faults []string
		want   check
		text   string // of the failure
	}{
		{"I10", reusableIDs, pruneReusedID, []string{"unproved-row-deleted"}, noLoss, "deleted the rows"},
		{"I11 expiry", plain, expireYoungerSegment, []string{"receipts-expire-early"}, noAlarm, "missing"},
		{"I11 window", plain, loseReceiptOutsideWindow, []string{"window-omits-messages"}, noResend, "resent"},
		{"I12", plain, skipEventsWithoutDuty, []string{"sends-without-duty"}, leftToOperator, "without a duty"},
		{"I13", plain, missOldRows, []string{"no-duty", "duty-ends-early"}, noLoss, "instead of sending"},
		{"I14", plain, purgeOutsideWindow, []string{"point-survives-loss"}, leftToOperator, "has lost messages"},
	} {
		play := func(t *testing.T, fault string) error {
			t.Parallel()
			binary, err := build()
			if err != nil {
				t.Fatal(err)
			}
			o := options{rounds: 1, relay: binary, script: c.script, scripted: c.setup, env: []string{"MUTANT=" + fault}}
			return run(t.Context(), o, t.Output())
		}
		t.Run(c.name+"/holds", func(t *testing.T) {
			if err := play(t, ""); err != nil {
				t.Error(err)
			}
		})
		for _, fault := range c.faults {
			t.Run(c.name+"/"+fault, func(t *testing.T) {
				if err := play(t, fault); !errors.Is(err, c.want) || !strings.Contains(err.Error(), c.text) {
					t.Errorf("got %v, want a violation of %s with %q", err, c.want, c.text)
				}
			})
		}
	}
}

// restart replaces the leader by one that repairs a lost slot, and audits at the given interval.
func restart(r *round, every string) {
	r.stop()
	r.heals = true
	r.startAuditing(every)
}

// sealSegment fills the ledger's tail with empty chunks, and returns the id of the segment that the leader makes of it.
func sealSegment(r *round) int64 {
	r.catchUp()
	r.await("the receipts are written", func() bool {
		return len(column[int](r, "SELECT 1 FROM relay_state.ledger WHERE last_seq = $1", r.streamInfo().State.LastSeq)) > 0
	})
	r.exec(`INSERT INTO relay_state.ledger (slot, version, acked, stream, first_seq, last_seq, baseline, entries)
		SELECT 'outbox_relay', 1, false, 0, 0, 0, '', '' FROM generate_series(1, 512)`)
	var id int64
	r.await("the leader has sealed them", func() bool {
		id = column[int64](r, "SELECT min(id) FROM relay_state.ledger")[0]
		return len(column[int](r, "SELECT 1 FROM relay_state.ledger WHERE acked AND id > $1", -id)) == 0
	})
	return id
}

// deleteRows is the application, which deletes the rows from an event on.
func deleteRows(r *round, first int) {
	for _, n := range column[int](r, "DELETE FROM outbox WHERE n >= $1 RETURNING n", first) {
		r.events[n].deleted = true
	}
}

// pruneReusedID has JetStream drop an event as the duplicate of a consumed one. Its receipt looks good, unless retention also
// reads that of the first event, which is in an older segment.
func pruneReusedID(r *round) {
	restart(r, oftenAudit)
	r.widenWindow()
	r.insert("order", 1)
	sealSegment(r)
	restart(r, noAudit) // a pass would widen that segment to the second row's created_at
	r.consume()
	r.await("the stream is empty", func() bool { return r.streamInfo().State.Msgs == 0 })
	deleteRows(r, 0)
	r.damaged = true
	r.exec("UPDATE aggregate SET version = version - 1")
	r.insert("order", 1)
	r.catchUp()
	r.narrowWindow()
	awaitOld(r)
	r.prune()
	r.checkNoLoss()
}

// expireYoungerSegment lets a segment expire after the leader has examined an older one, whose rows stay and have no messages.
func expireYoungerSegment(r *round) {
	keepOneMessage(r)
	restart(r, oftenAudit)
	sealSegment(r)
	kept := len(r.events)
	r.insert("order", 1)
	unneeded := sealSegment(r)
	deleteRows(r, kept)
	r.insert("order", 1)
	sealSegment(r) // the newest segment never expires
	r.await("the segment without rows expires", func() bool {
		return len(column[int](r, "SELECT 1 FROM relay_state.ledger WHERE id = $1", unneeded)) == 0
	})
	r.verify()
}

// loseReceiptOutsideWindow leaves what a promoted standby can have: the row of a backdated event, and not its receipt.
func loseReceiptOutsideWindow(r *round) {
	restart(r, oftenAudit)
	r.awaitPoint()
	restart(r, noAudit)
	newest := column[int64](r, "SELECT max(id) FROM relay_state.ledger")[0]
	r.writeBackdated()
	r.catchUp()
	r.dropSlot()
	get(r.conn.Exec(r.ctx, "DELETE FROM relay_state.ledger WHERE id > $1", newest))
	must(r.pg.Promote(r.ctx))
	r.connect()
	r.damaged = true
	began := time.Now()
	restart(r, oftenAudit)
	r.await("the leader has swept", func() bool { return r.lastAudit().concludes(began) })
	r.verify()
}

// skipEventsWithoutDuty leaves rows that the slot has passed, and no repair has seen.
func skipEventsWithoutDuty(r *round) {
	restart(r, oftenAudit)
	r.damaged = true
	r.unpublish()
	r.await("the leader reports the events", func() bool {
		if sent := r.where(func(e *event) bool { return e.unpublished && e.delivered() }); len(sent) > 0 {
			leftToOperator.failf("the leader has sent %v without a duty", sent)
		}
		return r.lastAudit().Missing > 0
	})
}

// missOldRows loses the slot with backdated rows, which the sweep reaches only after its first slice.
func missOldRows(r *round) {
	r.heals = true
	r.insert("order", 2*sliceRows)
	r.missWindow()
	r.verifyCaughtUp()
}

// purgeOutsideWindow loses the slot and the messages of old rows. Only the long path sees those rows, and refuses.
func purgeOutsideWindow(r *round) {
	restart(r, oftenAudit)
	r.awaitPoint()
	r.stop()
	r.exec("UPDATE outbox SET created_at = now() - interval '2 h'")
	r.damaged = true
	r.purge()
	r.dropSlot()
	restart(r, oftenAudit)
	if r.catchUp() {
		leftToOperator.failf("relay has recreated the slot, although the stream has lost messages")
	}
}
