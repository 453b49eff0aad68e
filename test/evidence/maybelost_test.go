package evidence

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// Patroni creates a permanent slot right after the promotion if the standby had no copy. No event then shows that the slot is new.
func TestEventsMayBeLostBetweenAPromotionAndANewSlot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	needsSightings(t)
	for name, c := range map[string]struct {
		led   bool // a relay has read the inherited slot
		flags []string
	}{"without a repair": {}, "with an automatic repair": {flags: []string{fixture.Healing}}, "after an idle relay": {led: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pg := harness.OwnPostgres(t, nil)
			s := fixture.NewScene(t, harness.Config{Postgres: pg})
			began := serverClock(s)
			s.AwaitAge(200 * time.Millisecond)
			writeAndDelete(s, 2)
			s.Run()
			s.Stop()
			s.Must(pg.Promote(t.Context()))
			s.Conn = harness.Connect(t, s.World)
			if c.led {
				s.Run()
				s.Stop()
			}
			s.Expect(0, fixture.Reply{"may_be_lost": []any{}}, "verify")
			lost := loseEvents(s)
			s.CreateSlotBySQL()
			writeAndDelete(s, 1)
			harness.Says(t, "verify", harness.Answer(s.World, "verify"), "may be lost")
			s.MustDo("setup")
			s.Run(c.flags...)
			s.ExpectIDs(append(fixture.EventIDs(1, 2), fixture.EventID(6))) // only the new slot has the last one
			reportsLoss(s, lost, began)
		})
	}
}

// The cases follow each other, since they share a server: a new slot waits for the transactions of all databases.
func TestEventsMayBeLost(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, nil)
	// deliverFleeting leaves one old row, and returns a time between that and the last delivered event.
	deliverFleeting := func(s *fixture.Scene) time.Time {
		s.Deliver(1)
		between := serverClock(s)
		s.AwaitAge(200 * time.Millisecond)
		writeAndDelete(s, 2)
		s.Run()
		return between
	}
	t.Run("repair", func(t *testing.T) {
		s := fixture.NewScene(t, harness.Config{Postgres: pg})
		began := deliverFleeting(s)
		lost := loseEvents(s)
		s.Expect(3, fixture.Reply{"balanced": false, "missing": 0}, "verify")
		code, out, _ := s.Do("repair", "--yes")
		if harness.Says(t, "repair", out, "NOT BALANCED", "may be lost", "relay accept"); code != 3 {
			t.Errorf("repair: exit %d", code)
		}
		reportsLoss(s, lost, began)
	})
	for _, id := range []string{"uuid", "text"} {
		t.Run("a work queue with ids of type "+id, func(t *testing.T) {
			s := fixture.NewScene(t, harness.Config{Postgres: pg, Stream: harness.AsWorkQueue, DDL: []string{
				fmt.Sprintf(`CREATE TABLE outbox (id %s PRIMARY KEY, topic text NOT NULL, payload jsonb NOT NULL, created_at timestamptz)`, id),
			}})
			s.Deliver(1)
			s.Consume(0)
			s.LoseSlot(0)
			s.Expect(0, nil, "repair", "--yes") // the row of the consumed event is there
			began := deliverFleeting(s)
			s.WaitRecorded()
			s.Consume(0)
			lost := loseEvents(s)
			s.Relay = s.Start(fixture.Healing)
			s.Relay.WaitLog("code=events_may_be_lost")
			s.AwaitActive()
			reportsLoss(s, lost, began)
		})
	}
	t.Run("a cleanup job overtakes an interrupted repair of a work queue", func(t *testing.T) {
		s := fixture.NewScene(t, harness.Config{Postgres: pg, Stream: harness.AsWorkQueue})
		s.Deliver(1)
		lost := slot.Interval{From: serverClock(s)}
		s.LoseSlot(20)
		lost.To = serverClock(s)
		s.AwaitAge(300 * time.Millisecond)
		repairing := healUntil(s, (&disaster{World: s.World, t: t}).publish(10))
		s.Await(`EXISTS (SELECT FROM relay_state.ledger WHERE last_seq > 1)`)
		repairing.Crash()
		s.NATSProxy.OnNATS(nil)
		s.NATSProxy.Cut()
		s.Consume(0)
		s.Exec(`DELETE FROM outbox`)
		s.Relay = s.Start(fixture.Healing)
		s.Relay.WaitLog("code=events_may_be_lost")
		s.AwaitActive()
		reportsLoss(s, lost, time.Time{})
	})
	t.Run("a slot that was recreated by hand", func(t *testing.T) {
		s := fixture.NewScene(t, harness.Config{Postgres: pg})
		began := deliverFleeting(s)
		lost := loseEvents(s)
		s.CreateSlotBySQL()
		writeAndDelete(s, 1)
		// These look at the pending events, and must leave the sign that nobody has read the slot.
		harness.Says(t, "verify", harness.Answer(s.World, "verify"), "may be lost")
		harness.Says(t, "slot drop", harness.Answer(s.World, "slot", "drop"), "to deliver")
		for _, command := range []string{"doctor", "status"} {
			harness.Says(t, command, harness.Answer(s.World, command), "the slot was recreated")
		}
		s.Run()
		reportsLoss(s, lost, began)
	})
	t.Run("a slot that was recreated beside an empty work queue", func(t *testing.T) {
		needsSightings(t)
		s := fixture.NewScene(t, harness.Config{Postgres: pg, Stream: harness.AsWorkQueue})
		s.Deliver(2)
		s.Consume(0)
		s.Exec(`DELETE FROM outbox WHERE payload::text = '1'`) // a cleanup job, which has not reached the last delivered row
		s.LoseSlot(1)
		s.CreateSlotBySQL()
		s.Expect(0, nil, "repair", "--yes")

		s.Deliver(1)
		s.Consume(0)
		s.LoseSlot(1)
		s.CreateSlotBySQL()
		s.Deliver(1) // the relay records the gap
		s.Expect(0, nil, "repair", "--yes")

		s.Exec(`SELECT pg_stat_reset_shared('bgwriter')`) // which relay cannot tell from a crash
		s.Stop()
		began := deliverFleeting(s)
		s.WaitRecorded()
		s.Consume(0)
		lost := loseEvents(s)
		s.CreateSlotBySQL()
		reportsLoss(s, lost, began)

		s.Consume(0)
		loseEvents(s)
		s.CreateSlotBySQL()
		s.Expect(0, nil, "accept", "--yes") // before any relay has seen the slot
		s.Expect(0, nil, "verify")
	})
	t.Run("without relay_state", func(t *testing.T) {
		s := fixture.NewScene(t, harness.Config{Postgres: pg})
		// relay leaves the schema alone beside a publication of all tables.
		s.Exec(`DROP SCHEMA relay_state CASCADE; CREATE PUBLICATION everything FOR ALL TABLES`)
		began := deliverFleeting(s)
		lost := loseEvents(s)
		s.Expect(3, nil, "repair", "--yes")
		reportsLoss(s, lost, began)
		s.Await(`to_regnamespace('relay_state') IS NULL`)
	})
	for name, stream := range map[string]func(*jetstream.StreamConfig){"limits": nil, "work queue": harness.AsWorkQueue} {
		t.Run("pruned by relay, "+name, func(t *testing.T) {
			s := fixture.NewScene(t, harness.Config{Postgres: pg, Stream: stream})
			s.Deliver(2)
			if stream != nil {
				s.Consume(0)
			}
			s.MustDo(s.PruneAll()...)
			fixture.ExpectKept(t, s.World)
			s.LoseSlot(1)
			s.Relay = s.Start(fixture.Healing)
			s.Relay.WaitLog("sent=1")
			s.AwaitActive()
			s.Expect(0, fixture.Reply{"may_be_lost": []any{}}, "verify")
		})
	}
}
