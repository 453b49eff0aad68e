package test

import (
	"context"
	"regexp"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/harness"
)

func TestLostEventsAreKeptAndRepaired(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(*scene){
		"unpublished until relay exits": func(s *scene) {
			s.alterPublication("DROP")
			exits(s.t, s.relay, 6)
			s.stop()
			s.write(3)
			s.alterPublication("ADD")
			s.awaitAge(110 * time.Millisecond)
			s.run("--retention=100ms")
			s.await(`SELECT count(*) < 8 FROM outbox`)
		},
		"unpublished within a transaction": func(s *scene) { s.writeUnpublished(3) },
		"unpublished for a moment": func(s *scene) {
			s.must(s.relay.Freeze(s.t.Context())) // so that it cannot notice
			s.alterPublication("DROP")
			s.write(3)
			s.alterPublication("ADD")
			s.must(s.relay.Thaw())
		},
		"slot advanced": func(s *scene) {
			s.stop()
			s.write(3)
			s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)
		},
		"backdated": func(s *scene) {
			s.createdAt = "now() - interval '2 h'"
			s.loseSlot(3)
			s.expect(3, reply{"missing": 3}, "verify")
			s.MustDo("slot", "create")
		},
		"state from before the loss restored": func(s *scene) {
			restore := s.dumpState()
			s.loseSlot(3)
			s.MustDo("slot", "create")
			s.run()
			s.Exec(restore)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "slot advanced", "backdated")
			s := newScene(t, harness.Config{})
			s.deliver(5)
			lose(s)
			s.recovers(6)
		})
	}
}

func TestSlotRecreatedAfterPromotionLosesNothing(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := ownPostgres(t, nil)
	s := newScene(t, harness.Config{Postgres: pg})
	s.deliver(3)
	s.stop()
	s.must(pg.Promote(t.Context()))
	s.Conn = connect(t, s.World)
	s.deliver(2)
	s.loseSlot(3)
	s.createSlotBySQL()
	s.recovers(6)
}

func withOtherSubject(c *jetstream.StreamConfig) { c.Subjects = append(c.Subjects, "other."+c.Name) }

// setup must see the same message as the leader, or that takes its new slot for one that somebody has recreated.
func TestSetupAfterCleanUpInASharedStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Stream: withOtherSubject})
	s.deliver(2)
	s.stop()
	s.MustDo("slot", "drop", "--drop-publication")
	_, err := s.JS.Publish(t.Context(), "other."+s.StreamName, nil)
	s.must(err)
	s.MustDo("setup")
	s.deliver(1)
	s.MustDo("status")
}

// Only the slot's own last message shows that it was recreated, and another publisher has written since.
func TestRecreatedSlotIsNoticedInASharedStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Stream: withOtherSubject})
	s.deliver(1, noAudit)
	s.loseSlot(1)
	s.Exec(`DELETE FROM outbox`)
	_, err := s.JS.Publish(t.Context(), "other."+s.StreamName, nil)
	s.must(err)
	s.createSlotBySQL()
	s.await(`(SELECT total_txns = 0 FROM pg_stat_replication_slots WHERE slot_name = $1)`, s.Slot) // those of PostgreSQL 14 lag
	says(t, "status", answer(s.World, "status"), "the slot was recreated")
	s.deliver(1, noAudit)
	says(t, "verify", answer(s.World, "verify"), "may be lost")
}

func TestMoveToAnotherClusterLosesNothing(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	old := newScene(t, harness.Config{})
	old.deliver(5)
	old.stop()
	old.write(3)

	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{Major: sandbox.PG(t).Major(), Fresh: true})
	old.must(err)
	t.Cleanup(func() { old.must(pg.Close()) })
	s := newScene(t, harness.Config{Postgres: pg, NoSlot: true})
	s.must(s.JS.DeleteStream(t.Context(), s.StreamName))
	s.Slot, s.Publication, s.StreamName, s.written = old.Slot, old.Publication, old.StreamName, old.written
	s.Exec(state.DDL + `CREATE PUBLICATION ` + s.Publication + ` FOR TABLE outbox WITH (publish = 'insert');`)
	s.Exec(old.dumpRows("outbox") + old.dumpState())
	s.createSlotBySQL()
	s.recovers(6)
}

// Five events are stored after relay has last inspected the stream, which is then lost.
func TestRepairAfterALostStreamGoesByItsLimits(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const shortAge = 3 * time.Second
	for name, c := range map[string]struct {
		limits  func(*jetstream.StreamConfig)
		age     time.Duration // of the events at the repair
		unknown int
	}{
		"seven days":        {limits: func(c *jetstream.StreamConfig) { c.MaxAge = 7 * 24 * time.Hour }},
		"an age that is up": {limits: func(c *jetstream.StreamConfig) { c.MaxAge = shortAge }, age: shortAge, unknown: 5},
		"few messages":      {limits: limitMessages(2), unknown: 5},
		"work queue":        {limits: asWorkQueue, unknown: 5},
		"interest":          {limits: asInterest, unknown: 5},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, harness.Config{Stream: c.limits})
			s.MustDo("repair", "--yes") // records the stream's limits
			s.deliver(5, noAudit)
			s.stop()
			lost := s.Stream().CachedInfo().Config
			s.must(s.JS.DeleteStream(t.Context(), s.StreamName))
			_, err := s.JS.CreateStream(t.Context(), lost)
			s.must(err)
			s.awaitAge(c.age)
			if c.unknown == 0 {
				s.repairs(5)
				s.ExpectIDs(eventIDs(1, 5))
			} else {
				s.expect(3, reply{"sent": 0}, "repair", "--yes")
				s.expect(3, reply{"unknown": c.unknown}, "verify")
			}
		})
	}
}

func TestLostEventsAreMissingInAnyTimeZone(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, name := range []string{"Asia/Tokyo", "Europe/Berlin"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := zonelessScene(t, name)
			s.MustDo("slot", "create")
			s.deliver(2)
			s.loseSlot(3)
			s.expect(3, reply{"missing": 3, "earlier": 0}, "verify")
			s.repairs(3)
			s.ExpectIDs(eventIDs(1, 5))
		})
	}
}

func TestEarlierRowsWestOfUTCAreNotPruned(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := zonelessScene(t, "America/New_York")
	s.write(1)
	s.MustDo("slot", "create")
	// Hours before the set-up as UTC, and just after it in the database's zone.
	s.Exec(`UPDATE outbox SET created_at = now() AT TIME ZONE 'America/New_York'`)
	s.deliver(1)
	s.pruneKeeps(1, 1)
	s.expect(0, reply{"state": "stored"}, "trace", "--relay=", eventID(2))
}

func TestParkedRowSurvivesStaleComment(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{})
	s.Exec(takeAnything)
	s.deliver(2, "--on-poison=park")
	restore := s.dumpComment()
	s.writeTo("outbox", "bad topic", 1)
	s.run()
	s.Exec(restore)
	s.pruneKeeps(3, 3)
	s.expect(3, reply{"unstorable": 1}, "verify")
}

func TestRowsLeftOutAreKeptHoweverMany(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{})
	s.Exec(takeAnything)
	s.writeTo("outbox", "bad topic", 10_000)
	s.run("--on-poison=park")
	s.stop()
	s.writeTo("outbox", "bad topic", 7)
	halted := s.Start("--on-poison=halt")
	exits(t, halted, 4)
	skip := regexp.MustCompile(`--skip-event '([^']+)'`).FindStringSubmatch(halted.Log())
	if skip == nil {
		t.Fatal("relay printed no --skip-event")
	}
	s.run("--on-poison=park", "--skip-event="+skip[1])
	s.pruneKeeps(1, 10_007)
}

func TestErasedStateIsUnknownUntilAccepted(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Stream: limitMessages(2)})
	s.deliver(5)
	s.stop()
	s.Exec(`DROP SCHEMA IF EXISTS relay_state CASCADE; COMMENT ON PUBLICATION ` + s.Publication + ` IS NULL`)
	s.run()
	s.expect(3, reply{"unknown": 3, "stored": 2, "expired": 0, "balanced": false}, "verify")
	s.expect(3, reply{"sent": 0}, "repair", "--yes")
	s.expect(0, reply{"rows": 2, "rows_unknown": 3}, s.pruneAll()...)
	expectKept(t, s.World, eventIDs(1, 3)...)

	s.expect(0, nil, "accept", "--yes")
	s.expect(0, reply{"unknown": 0, "accepted": 3}, "verify")
	s.repairs(0, "--where=true")
	s.expect(0, reply{"rows": 3}, s.pruneAll()...)
	expectKept(t, s.World)
}

// A ledger that begins without any state takes the slot for an earlier release's. The old comment knows nothing of the loss since.
func TestRestoredCommentDoesNotVouchForAnErasedLedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Stream: asWorkQueue})
	s.deliver(1, noAudit)
	s.stop()
	comment := s.dumpComment()
	s.write(2)
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)
	s.deliver(1, noAudit)
	s.stop()
	s.consume(0)
	s.Exec(`DROP SCHEMA relay_state CASCADE; COMMENT ON PUBLICATION ` + s.Publication + ` IS NULL`)
	s.deliver(1, noAudit)
	s.Exec(comment)
	s.expect(0, reply{"rows": 1, "rows_unknown": 4}, s.pruneAll()...)
	expectKept(t, s.World, eventIDs(1, 4)...)
}

// Only the publication is left, which may also await its first set-up. That would take the lost events for earlier rows.
func TestSlotLostWithAllStateNamesTheRepair(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{})
	s.deliver(1)
	s.loseSlot(1)
	s.Exec(`COMMENT ON PUBLICATION ` + s.Publication + ` IS NULL; DROP SCHEMA relay_state CASCADE`)
	s.must(s.Stream().Purge(t.Context()))
	exits(t, s.Start(), 5, "relay setup", "relay repair")
	s.expect(3, nil, "repair", "--yes")
	s.run()
	s.expect(3, reply{"unknown": 2, "earlier": 0}, "verify")
}

// A comparison's verdicts say nothing about a loss that another process has recorded meanwhile. That must also hold
// when the history is full, so that a further loss no longer changes the number of its entries.
func TestLossRecordedDuringAComparisonStaysUnrepaired(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, earlierLosses := range map[string]int{"the first loss": 0, "a full history": 1000} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, harness.Config{})
			s.deliver(1, noAudit)
			s.stop()
			l := ledger.Ledger{Conn: s.Conn, Slot: s.Slot}
			sequence := uint64(100) // beyond the only event, which these losses therefore do not concern
			record := func(losses int) {
				s.must(l.Update(t.Context(), true, func(h *ledger.Header) error {
					for range losses {
						sequence++
						h.Lose(ledger.Loss{Range: ledger.Range{First: sequence, Last: sequence}})
					}
					return nil
				}))
			}
			o := reconcile.Options{Config: servers.Config{
				DatabaseURL: s.Database,
				Stream:      s.StreamName,
				Slot: slot.Config{
					Slot: s.Slot, Publication: s.Publication, Tables: []outbox.Table{{Schema: "public", Name: "outbox"}},
				},
			}}
			unrepairedAfterComparison := func(lossesMeanwhile int) bool {
				write := func(ctx context.Context, c *reconcile.Comparison) error {
					record(lossesMeanwhile)
					_, err := c.WriteLedger(ctx)
					return err
				}
				s.must(reconcile.Run(t.Context(), connect(t, s.World), s.NC, reconcile.Everything(time.Time{}), o, write))
				header, err := l.Header(t.Context(), true)
				s.must(err)
				return header.Unrepaired
			}

			record(earlierLosses)
			if !unrepairedAfterComparison(1) {
				t.Error("the comparison has declared a loss repaired that it did not know")
			}
			if unrepairedAfterComparison(0) {
				t.Error("the next comparison knows the loss and misses no event, but leaves the loss unrepaired")
			}
		})
	}
}
