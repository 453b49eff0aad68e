package test

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/slot"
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
	}{"without a repair": {}, "with an automatic repair": {flags: []string{healing}}, "after an idle relay": {led: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pg := ownPostgres(t, nil)
			s := newScene(t, harness.Config{Postgres: pg})
			began := s.clock()
			s.awaitAge(200 * time.Millisecond)
			s.writeAndDelete(2)
			s.run()
			s.stop()
			s.must(pg.Promote(t.Context()))
			s.Conn = connect(t, s.World)
			if c.led {
				s.run()
				s.stop()
			}
			s.expect(0, reply{"may_be_lost": []any{}}, "verify")
			lost := s.loseEvents()
			s.createSlotBySQL()
			s.writeAndDelete(1)
			says(t, "verify", answer(s.World, "verify"), "may be lost")
			s.MustDo("setup")
			s.run(c.flags...)
			s.ExpectIDs(append(eventIDs(1, 2), eventID(6))) // only the new slot has the last one
			s.reportsLoss(lost, began)
		})
	}
}

// The cases follow each other, since they share a server: a new slot waits for the transactions of all databases.
func TestEventsMayBeLost(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := ownPostgres(t, nil)
	// deliverFleeting leaves one old row, and returns a time between that and the last delivered event.
	deliverFleeting := func(s *scene) time.Time {
		s.deliver(1)
		between := s.clock()
		s.awaitAge(200 * time.Millisecond)
		s.writeAndDelete(2)
		s.run()
		return between
	}
	t.Run("repair", func(t *testing.T) {
		s := newScene(t, harness.Config{Postgres: pg})
		began := deliverFleeting(s)
		lost := s.loseEvents()
		s.expect(3, reply{"balanced": false, "missing": 0}, "verify")
		code, out, _ := s.Do("repair", "--yes")
		if says(t, "repair", out, "NOT BALANCED", "may be lost", "relay accept"); code != 3 {
			t.Errorf("repair: exit %d", code)
		}
		s.reportsLoss(lost, began)
	})
	for _, id := range []string{"uuid", "text"} {
		t.Run("a work queue with ids of type "+id, func(t *testing.T) {
			s := newScene(t, harness.Config{Postgres: pg, Stream: asWorkQueue, DDL: []string{
				fmt.Sprintf(`CREATE TABLE outbox (id %s PRIMARY KEY, topic text NOT NULL, payload jsonb NOT NULL, created_at timestamptz)`, id),
			}})
			s.deliver(1)
			s.consume(0)
			s.loseSlot(0)
			s.expect(0, nil, "repair", "--yes") // the row of the consumed event is there
			began := deliverFleeting(s)
			s.WaitRecorded()
			s.consume(0)
			lost := s.loseEvents()
			s.relay = s.Start(healing)
			s.relay.WaitLog("code=events_may_be_lost")
			s.awaitActive()
			s.reportsLoss(lost, began)
		})
	}
	t.Run("a cleanup job overtakes an interrupted repair of a work queue", func(t *testing.T) {
		s := newScene(t, harness.Config{Postgres: pg, Stream: asWorkQueue})
		s.deliver(1)
		lost := slot.Interval{From: s.clock()}
		s.loseSlot(20)
		lost.To = s.clock()
		s.awaitAge(300 * time.Millisecond)
		repairing := s.healUntil((&disaster{World: s.World, t: t}).publish(10))
		s.await(`EXISTS (SELECT FROM relay_state.ledger WHERE last_seq > 1)`)
		repairing.Crash()
		s.NATSProxy.OnNATS(nil)
		s.NATSProxy.Cut()
		s.consume(0)
		s.Exec(`DELETE FROM outbox`)
		s.relay = s.Start(healing)
		s.relay.WaitLog("code=events_may_be_lost")
		s.awaitActive()
		s.reportsLoss(lost, time.Time{})
	})
	t.Run("a slot that was recreated by hand", func(t *testing.T) {
		s := newScene(t, harness.Config{Postgres: pg})
		began := deliverFleeting(s)
		lost := s.loseEvents()
		s.createSlotBySQL()
		s.writeAndDelete(1)
		// These look at the pending events, and must leave the sign that nobody has read the slot.
		says(t, "verify", answer(s.World, "verify"), "may be lost")
		says(t, "slot drop", answer(s.World, "slot", "drop"), "to deliver")
		for _, command := range []string{"doctor", "status"} {
			says(t, command, answer(s.World, command), "the slot was recreated")
		}
		s.run()
		s.reportsLoss(lost, began)
	})
	t.Run("a slot that was recreated beside an empty work queue", func(t *testing.T) {
		needsSightings(t)
		s := newScene(t, harness.Config{Postgres: pg, Stream: asWorkQueue})
		s.deliver(2)
		s.consume(0)
		s.Exec(`DELETE FROM outbox WHERE payload::text = '1'`) // a cleanup job, which has not reached the last delivered row
		s.loseSlot(1)
		s.createSlotBySQL()
		s.expect(0, nil, "repair", "--yes")

		s.deliver(1)
		s.consume(0)
		s.loseSlot(1)
		s.createSlotBySQL()
		s.deliver(1) // the relay records the gap
		s.expect(0, nil, "repair", "--yes")

		s.Exec(`SELECT pg_stat_reset_shared('bgwriter')`) // which relay cannot tell from a crash
		s.stop()
		began := deliverFleeting(s)
		s.WaitRecorded()
		s.consume(0)
		lost := s.loseEvents()
		s.createSlotBySQL()
		s.reportsLoss(lost, began)

		s.consume(0)
		s.loseEvents()
		s.createSlotBySQL()
		s.expect(0, nil, "accept", "--yes") // before any relay has seen the slot
		s.expect(0, nil, "verify")
	})
	t.Run("without relay_state", func(t *testing.T) {
		s := newScene(t, harness.Config{Postgres: pg})
		// relay leaves the schema alone beside a publication of all tables.
		s.Exec(`DROP SCHEMA relay_state CASCADE; CREATE PUBLICATION everything FOR ALL TABLES`)
		began := deliverFleeting(s)
		lost := s.loseEvents()
		s.expect(3, nil, "repair", "--yes")
		s.reportsLoss(lost, began)
		s.await(`to_regnamespace('relay_state') IS NULL`)
	})
	for name, stream := range map[string]func(*jetstream.StreamConfig){"limits": nil, "work queue": asWorkQueue} {
		t.Run("pruned by relay, "+name, func(t *testing.T) {
			s := newScene(t, harness.Config{Postgres: pg, Stream: stream})
			s.deliver(2)
			if stream != nil {
				s.consume(0)
			}
			s.MustDo(s.pruneAll()...)
			expectKept(t, s.World)
			s.loseSlot(1)
			s.relay = s.Start(healing)
			s.relay.WaitLog("sent=1")
			s.awaitActive()
			s.expect(0, reply{"may_be_lost": []any{}}, "verify")
		})
	}
}
