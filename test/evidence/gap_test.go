package evidence

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// Status, doctor and run give the same reason for a gap, before and after a relay has recorded it.
func TestCommandsAgreeOnAGap(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for reason, lose := range map[string]func(*harness.World){
		"out of the publication": func(w *harness.World) {
			w.Exec(`ALTER PUBLICATION ` + w.Publication + ` DROP TABLE outbox`)
			fixture.Insert(w, 2, 2)
			w.Exec(`ALTER PUBLICATION ` + w.Publication + ` ADD TABLE outbox`)
		},
		"the slot was recreated": func(w *harness.World) {
			w.Exec(`SELECT pg_drop_replication_slot($1)`, w.Slot)
			fixture.Insert(w, 2, 2)
			w.Exec(`SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, w.Slot)
		},
	} {
		t.Run(reason, func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{Stream: harness.Window100ms})
			first := w.Start()
			fixture.Insert(w, 1, 1)
			w.WaitConfirmed()
			harness.Stopped(t, first)
			lose(w)
			agree := func() {
				for _, command := range []string{"status", "doctor"} {
					_, out, _ := w.Do(command, "--json")
					harness.Says(t, command, out, "slot_gap", reason)
				}
			}
			agree()
			w.Start().WaitLog(reason)
			w.WaitConfirmed()
			agree()
			w.MustDo("repair", "--yes")
			w.ExpectIDs(fixture.EventIDs(1, 2))
			w.MustDo("status")
		})
	}
}

// Without commit timestamps, a repaired message has the row's created_at, which can precede relay's service.
func TestRepairOfABackdatedRowLeavesNoGap(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{NoSlot: true})
	s.Write(1) // an earlier row keeps the slot's record from being settled
	s.MustDo("slot", "create")
	s.Deliver(1, fixture.AuditOften)
	s.Await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'audit')`)
	s.CreatedAt = "now() - interval '2 h'"
	s.LoseSlot(1)
	s.Repairs(1)
	s.Run()
	s.Expect(0, nil, "status", "--relay=")
}
