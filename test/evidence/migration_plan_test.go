package evidence

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// droppedRows is more events than a repair names.
const droppedRows = 150

// topicScene has three delivered events in the partition outbox_a. created_at orders the rows of one statement.
func topicScene(t *testing.T, cfg harness.Config) *fixture.Scene {
	t.Helper()
	cfg.DDL = fixture.OutboxByTopic()
	s := fixture.NewScene(t, cfg)
	s.CreatedAt = "now() + i * interval '1 us'"
	s.Deliver(3, fixture.NoAudit)
	return s
}

// namedEvents counts the events from first to last whose ids a text has.
func namedEvents(text string, first, last int) int {
	return len(slices.DeleteFunc(fixture.EventIDs(first, last), func(id string) bool { return !strings.Contains(text, id) }))
}

// A job drops the partition with the last events of the plan, while the repair sends the first ones.
func TestRepairReportsVanishedEvents(t *testing.T) {
	t.Parallel()
	const drop = `DROP TABLE outbox_b`
	write := func(s *fixture.Scene) {
		s.Write(fixture.BeyondWindow)
		s.WriteTo("outbox", "b", droppedRows)
	}
	dropInMidSend := func(s *fixture.Scene, command ...string) (repair *harness.Relay) {
		s.HoldSupply(fixture.HeldAfter, func() { repair = s.StartCommand(command...) })
		s.StartMigration(drop)()
		s.PGProxy.Release()
		return repair
	}
	heals := func(s *fixture.Scene) string {
		s.Relay.WaitLog("code=slot_repaired")
		if harness.Lines(s.Relay.Log(), "level=ERROR", "code=events_vanished", fmt.Sprintf("events=%d ", droppedRows)) != 1 {
			s.T.Error("the relay does not report the vanished events once")
		}
		s.AwaitActive()
		return s.Relay.Log()
	}
	for name, repair := range map[string]func(*fixture.Scene) (output string){
		"beside the leader": func(s *fixture.Scene) string {
			unpublished(s, func() { write(s) })
			repair := dropInMidSend(s, "repair", "--yes")
			s.EndsWith(repair, 3, "NOT BALANCED", "150 planned events have vanished", "and 50 more")
			return repair.Log()
		},
		"without a slot": func(s *fixture.Scene) string {
			s.LoseSlot(0)
			write(s)
			repair := dropInMidSend(s, "repair", "--yes", "--json")
			s.EndsWith(repair, 3, fmt.Sprintf(`"sent": %d,`, fixture.BeyondWindow), `"vanished": 150,`)
			return repair.Log()
		},
		"automatic": func(s *fixture.Scene) string {
			s.LoseSlot(0)
			write(s)
			s.Relay = dropInMidSend(s, "run", "--listen=", fixture.Healing, fixture.NoAudit)
			return heals(s)
		},
		"automatic, after a failed attempt": func(s *fixture.Scene) string {
			s.LoseSlot(0)
			write(s)
			s.HoldSupply(fixture.HeldAfter, func() { s.Relay = s.Start(fixture.Healing, fixture.NoAudit) })
			s.Must(s.PGProxy.Refuse(s.T.Context(), true))
			s.PGProxy.Cut()
			s.Exec(drop)
			s.Relay.WaitLog("trying again")
			s.Must(s.PGProxy.Refuse(s.T.Context(), false))
			return heals(s)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "beside the leader" {
				sandbox.Raced(t)
			} else {
				sandbox.Long(t)
			}
			if name == "without a slot" || name == "automatic, after a failed attempt" {
				sandbox.Full(t)
			}
			s := topicScene(t, harness.Config{Postgres: harness.OwnPostgres(t, nil)})
			output := repair(s)
			kept := s.Written - droppedRows
			s.ExpectIDs(fixture.EventIDs(1, kept))
			if named := namedEvents(output, kept+1, s.Written); named != 100 {
				t.Errorf("%d of the vanished events are named", named)
			}
			if _, ids, _ := strings.Cut(output, "events_vanished"); namedEvents(ids, 4, 4+fixture.HeldAfter) > 0 {
				t.Error("events that were sent are named")
			}
		})
	}
}

// The dropped partition has only events that the repair has sent, and the work queue has removed their messages.
func TestSentEventsDoNotVanish(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := topicScene(t, harness.Config{Postgres: harness.OwnPostgres(t, nil), Stream: harness.AsWorkQueue})
	worker := s.StartWorker()
	s.LoseSlot(0)
	s.WriteTo("outbox", "b", droppedRows)
	s.Write(fixture.BeyondWindow)
	s.HoldSupply(fixture.HeldAfter, func() { s.Relay = s.Start(fixture.Healing, fixture.NoAudit) })
	s.StartMigration(`DROP TABLE outbox_b`)()
	s.PGProxy.Release()
	s.Relay.WaitLog("code=slot_repaired")
	s.HasReceived(worker, fixture.EventIDs(1, s.Written))
	if log := s.Relay.Log(); !strings.Contains(log, fixture.GivingWay) || strings.Contains(log, "events_vanished") {
		t.Error("the repair has not given way, or has reported vanished events")
	}
}

func TestRepairSaysThatItsOrderIsLost(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	const rewrite = `ALTER TABLE outbox ADD token uuid DEFAULT gen_random_uuid()`
	for name, c := range map[string]struct {
		migration string
		slotGone  bool
		lost      bool
	}{
		"a rewrite beside the leader": {migration: rewrite, lost: true},
		"a rewrite without a slot":    {migration: rewrite, slotGone: true, lost: true},
		"no rewrite":                  {migration: fixture.AddColumn},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := topicScene(t, harness.Config{Postgres: harness.OwnPostgres(t, map[string]string{"track_commit_timestamp": "on"})})
			if c.slotGone {
				s.LoseSlot(fixture.BeyondWindow)
			} else {
				unpublished(s, func() { s.Write(fixture.BeyondWindow) })
			}
			var repair *harness.Relay
			s.HoldSupply(fixture.HeldAfter, func() { repair = s.StartCommand("repair", "--yes") })
			s.StartMigration(c.migration)()
			s.PGProxy.Release()
			s.EndsWith(repair, 0, fixture.GivingWay, "in the order of the commits")
			s.WaitCount(s.Written)
			for _, text := range []string{"code=repair_order_lost", "contrary to the plan"} {
				if said := strings.Contains(repair.Log(), text); said != c.lost {
					t.Errorf("the repair says %q: %t", text, said)
				}
			}
		})
	}
}
