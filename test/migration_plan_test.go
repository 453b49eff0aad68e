package test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// droppedRows is more events than a repair names.
const droppedRows = 150

// topicScene has three delivered events in the partition outbox_a. created_at orders the rows of one statement.
func topicScene(t *testing.T, cfg harness.Config) *scene {
	t.Helper()
	cfg.DDL = outboxByTopic()
	s := newScene(t, cfg)
	s.createdAt = "now() + i * interval '1 us'"
	s.deliver(3, noAudit)
	return s
}

// namedEvents counts the events from first to last whose ids a text has.
func namedEvents(text string, first, last int) int {
	return len(slices.DeleteFunc(eventIDs(first, last), func(id string) bool { return !strings.Contains(text, id) }))
}

// A job drops the partition with the last events of the plan, while the repair sends the first ones.
func TestRepairReportsVanishedEvents(t *testing.T) {
	t.Parallel()
	const drop = `DROP TABLE outbox_b`
	write := func(s *scene) {
		s.write(beyondWindow)
		s.writeTo("outbox", "b", droppedRows)
	}
	dropInMidSend := func(s *scene, command ...string) (repair *harness.Relay) {
		s.holdSupply(heldAfter, func() { repair = s.StartCommand(command...) })
		s.startMigration(drop)()
		s.PGProxy.Release()
		return repair
	}
	heals := func(s *scene) string {
		s.relay.WaitLog("code=slot_repaired")
		if lines(s.relay.Log(), "level=ERROR", "code=events_vanished", fmt.Sprintf("events=%d ", droppedRows)) != 1 {
			s.t.Error("the relay does not report the vanished events once")
		}
		s.awaitActive()
		return s.relay.Log()
	}
	for name, repair := range map[string]func(*scene) (output string){
		"beside the leader": func(s *scene) string {
			s.unpublished(func() { write(s) })
			repair := dropInMidSend(s, "repair", "--yes")
			s.endsWith(repair, 3, "NOT BALANCED", "150 planned events have vanished", "and 50 more")
			return repair.Log()
		},
		"without a slot": func(s *scene) string {
			s.loseSlot(0)
			write(s)
			repair := dropInMidSend(s, "repair", "--yes", "--json")
			s.endsWith(repair, 3, fmt.Sprintf(`"sent": %d,`, beyondWindow), `"vanished": 150,`)
			return repair.Log()
		},
		"automatic": func(s *scene) string {
			s.loseSlot(0)
			write(s)
			s.relay = dropInMidSend(s, "run", "--listen=", healing, noAudit)
			return heals(s)
		},
		"automatic, after a failed attempt": func(s *scene) string {
			s.loseSlot(0)
			write(s)
			s.holdSupply(heldAfter, func() { s.relay = s.Start(healing, noAudit) })
			s.must(s.PGProxy.Refuse(s.t.Context(), true))
			s.PGProxy.Cut()
			s.Exec(drop)
			s.relay.WaitLog("trying again")
			s.must(s.PGProxy.Refuse(s.t.Context(), false))
			return heals(s)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "beside_the_leader")
			sandbox.FullExcept(t, "beside_the_leader", "automatic")
			s := topicScene(t, harness.Config{Postgres: ownPostgres(t, nil)})
			output := repair(s)
			kept := s.written - droppedRows
			s.ExpectIDs(eventIDs(1, kept))
			if named := namedEvents(output, kept+1, s.written); named != 100 {
				t.Errorf("%d of the vanished events are named", named)
			}
			if _, ids, _ := strings.Cut(output, "events_vanished"); namedEvents(ids, 4, 4+heldAfter) > 0 {
				t.Error("events that were sent are named")
			}
		})
	}
}

// The dropped partition has only events that the repair has sent, and the work queue has removed their messages.
func TestSentEventsDoNotVanish(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := topicScene(t, harness.Config{Postgres: ownPostgres(t, nil), Stream: asWorkQueue})
	worker := s.startWorker()
	s.loseSlot(0)
	s.writeTo("outbox", "b", droppedRows)
	s.write(beyondWindow)
	s.holdSupply(heldAfter, func() { s.relay = s.Start(healing, noAudit) })
	s.startMigration(`DROP TABLE outbox_b`)()
	s.PGProxy.Release()
	s.relay.WaitLog("code=slot_repaired")
	s.hasReceived(worker, eventIDs(1, s.written))
	if log := s.relay.Log(); !strings.Contains(log, givingWay) || strings.Contains(log, "events_vanished") {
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
		"no rewrite":                  {migration: addColumn},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := topicScene(t, harness.Config{Postgres: ownPostgres(t, map[string]string{"track_commit_timestamp": "on"})})
			if c.slotGone {
				s.loseSlot(beyondWindow)
			} else {
				s.unpublished(func() { s.write(beyondWindow) })
			}
			var repair *harness.Relay
			s.holdSupply(heldAfter, func() { repair = s.StartCommand("repair", "--yes") })
			s.startMigration(c.migration)()
			s.PGProxy.Release()
			s.endsWith(repair, 0, givingWay, "in the order of the commits")
			s.WaitCount(s.written)
			for _, text := range []string{"code=repair_order_lost", "contrary to the plan"} {
				if said := strings.Contains(repair.Log(), text); said != c.lost {
					t.Errorf("the repair says %q: %t", text, said)
				}
			}
		})
	}
}
