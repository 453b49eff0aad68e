package balance_test

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
)

// The partition's row is older than the horizon, and it belongs to the last of two tables.
func TestHealSendsTheRowsOfAnAttachedPartition(t *testing.T) {
	t.Parallel()
	s := newScene(t, harness.Config{Postgres: ownPostgres(t), Flags: []string{"--table=public.second"}, DDL: []string{
		indexedOutbox,
		`CREATE TABLE second (LIKE outbox) PARTITION BY LIST (topic); CREATE TABLE second_b PARTITION OF second FOR VALUES IN ('b')`,
		`CREATE TABLE second_a (LIKE outbox)`,
	}})
	s.writeTo("second_a", backdated, 3)
	s.deliverAudited(1, 2)
	s.Exec(`ALTER TABLE second ATTACH PARTITION second_a FOR VALUES IN ('a')`)
	s.write(recent, 4)
	s.dropSlot()
	heal := s.heal()
	heal.Slot.Tables = append(heal.Slot.Tables, outbox.Table{Schema: "public", Name: "second"})
	_, err := heal.Run(sandbox.Patient(t), s.inspectFor(heal.Config))
	s.must(err)
	if sent := s.lastSequence() - 2; sent != 2 {
		t.Fatalf("the repair has sent %d of 2 events", sent)
	}
	s.expectAfter(2, 3, 4)
}

// I14: the events 1 and 2 are audited, and event 3 lies before the lookback. The long path sends it in its order, and
// leaves no duty.
func TestHealLeavesRowsToTheSweepOnlyBehindAPoint(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := ownPostgres(t)
	for story, c := range map[string]struct {
		change func(*scene, *balance.Heal)
		short  bool
	}{
		"the point holds":       {change: func(*scene, *balance.Heal) {}, short: true},
		"no sweep would follow": {change: func(_ *scene, h *balance.Heal) { h.Sweeps = false }},
		"a new row has a derived id": {change: func(s *scene, _ *balance.Heal) {
			s.Exec(`INSERT INTO outbox VALUES ('00000000-0000-5000-8000-000000000001', 'not a subject', '0', now())`)
		}},
		"a message has left without a receipt": {change: func(s *scene, _ *balance.Heal) {
			s.publishForeign()
			s.must(s.Stream().DeleteMsg(s.t.Context(), 3))
		}},
		"the ledger's header was restored": {change: func(s *scene, _ *balance.Heal) {
			s.Exec(`UPDATE relay_state.slots SET value = value WHERE section = 'ledger'`)
		}},
	} {
		t.Run(story, func(t *testing.T) {
			s := newScene(t, harness.Config{Postgres: pg, Stream: asWorkQueue})
			s.deliverAudited(1, 2)
			s.enlarge()
			s.write(backdated, 3)
			s.write(recent, 4)
			s.dropSlot()
			heal := s.heal()
			heal.Park = true
			c.change(s, &heal)
			last := s.lastSequence()
			_, err := heal.Run(sandbox.Patient(t), s.inspect())
			s.must(err)
			if c.short {
				s.expectAfter(last, 4)
			} else {
				s.expectAfter(last, 3, 4)
			}
			if s.hasDuty() != c.short {
				t.Errorf("there is a duty: %t", s.hasDuty())
			}
			if s.begin().Settled {
				t.Error("the record says that the earlier event need not be sent")
			}
		})
	}
}

// openJournal leaves what an interrupted examination of the slot does.
const openJournal = `INSERT INTO relay_state.slots VALUES ($1, 'heal', 1, '{"open": true}', pg_current_xact_id())`

// The cases share a server, and begin when the events 1 and 2 are audited.
func TestHealExaminesASlotThatExists(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := ownPostgres(t)
	for story, play := range map[string]func(*scene){
		"an examination was interrupted": func(s *scene) {
			s.write(recent, 3)
			s.skip()
			s.Exec(openJournal, s.Slot)
			s.must(s.runHeal())
			s.expectAfter(2, 3)
		},
		"it has skipped nothing": func(s *scene) {
			s.write(recent, 3)
			s.Exec(`DELETE FROM outbox WHERE payload = '3'`) // only this slot can deliver the event
			s.Exec(openJournal, s.Slot)
			s.must(s.runHeal())
			s.deliver()
			s.expectAfter(2, 3)
		},
		"another relay has replaced it since the inspection": func(s *scene) {
			s.dropSlot()
			seen := s.inspect()
			s.must(s.runHeal())
			s.write(recent, 3)
			s.Exec(`DELETE FROM outbox WHERE payload = '3'`) // only this slot can deliver the event
			_, err := s.heal().Run(sandbox.Patient(s.t), seen)
			s.must(err)
			s.deliver()
			s.expectAfter(2, 3)
		},
		"another relay leads by now": func(s *scene) {
			s.enlarge()
			s.dropSlot()
			seen := s.inspect()
			s.must(s.runRepair())
			s.Start("--audit-every=1h").WaitLog("msg=leading")
			if _, err := s.heal().Run(sandbox.Patient(s.t), seen); err != nil || s.hasDuty() {
				s.t.Errorf("the leader has got a duty: %t: %v", s.hasDuty(), err)
			}
		},
		"a refusal applies to the rows before the lookback": func(s *scene) {
			s.dropSlot()
			s.must(s.runHeal())
			s.Exec(`UPDATE relay_state.slots SET value = jsonb_set(value, '{healed}', to_jsonb(array_fill(value -> 'healed' -> 0, '{10}')))
				WHERE section = 'heal'`)
			s.enlarge()
			s.write(backdated, 3)
			s.recreateSlot()
			s.must(s.runHeal())
			s.must(s.runSendLate())
			s.expectAfter(2)
			if s.gap() == "" {
				s.t.Error("the slot has skipped an event, and has no gap")
			}
		},
		"it has skipped an event that can never be stored": func(s *scene) {
			s.Exec(`INSERT INTO outbox VALUES ($1, 'not a subject', '3', now())`, eventID(3))
			s.recreateSlot()
			s.must(s.runHeal())
			if s.gap() == "" {
				s.t.Error("the slot has skipped an event, and has no gap")
			}
		},
	} {
		t.Run(story, func(t *testing.T) {
			if pg.Major() < 15 {
				t.Skip("the statistics of PostgreSQL 14 do not show that a slot was recreated")
			}
			s := newScene(t, harness.Config{Postgres: pg})
			s.deliverAudited(1, 2)
			play(s)
		})
	}
}

// The stream has room for one of the two events in doubt, so the first repair is stopped while it sends. Its receipt
// then follows the hole, and only the journal tells the next repair that the other row must be sent, too.
func TestNextRepairSendsTheRestOfTheRowsInDoubt(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := ownPostgres(t)
	automatic := func(s *scene) func(context.Context) error {
		seen := s.inspect()
		heal := s.heal()
		return func(ctx context.Context) error {
			_, err := heal.Run(ctx, seen)
			return err
		}
	}
	manual := func(s *scene) func(context.Context) error {
		r := s.repair()
		r.Where = "payload = '3'" // which must not choose that event a second time
		r.Agree = func(plan balance.Plan) (bool, error) { return plan.Send <= 2, nil }
		return func(ctx context.Context) error {
			_, _, err := r.Run(ctx)
			return err
		}
	}
	type prepared func(*scene) func(context.Context) error
	for name, c := range map[string]struct{ first, next prepared }{
		"automatic, automatic": {automatic, automatic},
		"automatic, manual":    {automatic, manual},
		"manual, automatic":    {manual, automatic},
		"manual, manual":       {manual, manual},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t, harness.Config{Postgres: pg, Stream: asWorkQueue})
			s.deliver(1, 2)
			loseReceiptAndMessage(s)
			s.promote(pg)
			s.limitMessages(3)
			ctx, stop := context.WithCancel(sandbox.Patient(t))
			defer stop()
			first := c.first(s)
			stopped := make(chan error, 1)
			go func() { stopped <- first(ctx) }()
			sandbox.WaitFor(t, harness.Limit, "the first event has its receipt", func() (bool, error) {
				return len(stopped) > 0 || s.text(`EXISTS (SELECT FROM relay_state.ledger WHERE last_seq = 4)`) == "true", nil
			})
			stop()
			if err := <-stopped; !errors.Is(err, context.Canceled) {
				t.Fatalf("the first repair has ended with %v", err)
			}
			s.await(`NOT EXISTS (SELECT FROM pg_replication_slots UNION ALL SELECT FROM pg_locks WHERE locktype = 'advisory')`)
			s.limitMessages(-1)
			s.awaitDuplicateWindow()
			s.must(c.next(s)(sandbox.Patient(t)))
			s.expectAfter(3, 3, 4)
		})
	}
}

// promote gives the server a new timeline, as a failover does.
func (s *scene) promote(pg *sandbox.Postgres) {
	s.t.Helper()
	s.must(pg.Promote(s.t.Context()))
	conn, err := pgx.Connect(s.t.Context(), s.Database)
	s.must(err)
	s.Conn = conn // which the world closes
}

func asWorkQueue(c *jetstream.StreamConfig) { c.Retention = jetstream.WorkQueuePolicy }

func (s *scene) limitMessages(n int64) {
	s.t.Helper()
	cfg := s.Stream().CachedInfo().Config
	cfg.MaxMsgs = n
	_, err := s.JS.UpdateStream(s.t.Context(), cfg)
	s.must(err)
}
