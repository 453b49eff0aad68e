package test

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// Status, doctor and run give the same reason for a gap, before and after a relay has recorded it.
func TestCommandsAgreeOnAGap(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for reason, lose := range map[string]func(*harness.World){
		"out of the publication": func(w *harness.World) {
			w.Exec(`ALTER PUBLICATION ` + w.Publication + ` DROP TABLE outbox`)
			insert(w, 2, 2)
			w.Exec(`ALTER PUBLICATION ` + w.Publication + ` ADD TABLE outbox`)
		},
		"the slot was recreated": func(w *harness.World) {
			w.Exec(`SELECT pg_drop_replication_slot($1)`, w.Slot)
			insert(w, 2, 2)
			w.Exec(`SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, w.Slot)
		},
	} {
		t.Run(reason, func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{Stream: window100ms})
			first := w.Start()
			insert(w, 1, 1)
			w.WaitConfirmed()
			stopped(t, first)
			lose(w)
			agree := func() {
				for _, command := range []string{"status", "doctor"} {
					_, out, _ := w.Do(command, "--json")
					says(t, command, out, "slot_gap", reason)
				}
			}
			agree()
			w.Start().WaitLog(reason)
			w.WaitConfirmed()
			agree()
			w.MustDo("repair", "--yes")
			w.ExpectIDs(eventIDs(1, 2))
			w.MustDo("status")
		})
	}
}

// Without commit timestamps, a repaired message has the row's created_at, which can precede relay's service.
func TestRepairOfABackdatedRowLeavesNoGap(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{NoSlot: true})
	s.write(1) // an earlier row keeps the slot's record from being settled
	s.MustDo("slot", "create")
	s.deliver(1, auditOften)
	s.await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'audit')`)
	s.createdAt = "now() - interval '2 h'"
	s.loseSlot(1)
	s.repairs(1)
	s.run()
	s.expect(0, nil, "status", "--relay=")
}
