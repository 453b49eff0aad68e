package evidence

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
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

func TestLostEventsAreKeptAndRepaired(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(*fixture.Scene){
		"unpublished until relay exits": func(s *fixture.Scene) {
			s.AlterPublication("DROP")
			harness.Exits(s.T, s.Relay, 6)
			s.Stop()
			s.Write(3)
			s.AlterPublication("ADD")
			s.AwaitAge(110 * time.Millisecond)
			s.Run("--retention=100ms")
			s.Await(`SELECT count(*) < 8 FROM outbox`)
		},
		"unpublished within a transaction": func(s *fixture.Scene) { s.WriteUnpublished(3) },
		"unpublished for a moment": func(s *fixture.Scene) {
			s.Must(s.Relay.Freeze(s.T.Context())) // so that it cannot notice
			s.AlterPublication("DROP")
			s.Write(3)
			s.AlterPublication("ADD")
			s.Must(s.Relay.Thaw())
		},
		"slot advanced": func(s *fixture.Scene) {
			s.Stop()
			s.Write(3)
			s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)
		},
		"backdated": func(s *fixture.Scene) {
			s.CreatedAt = "now() - interval '2 h'"
			s.LoseSlot(3)
			s.Expect(3, fixture.Reply{"missing": 3}, "verify")
			s.MustDo("slot", "create")
		},
		"state from before the loss restored": func(s *fixture.Scene) {
			restore := dumpState(s)
			s.LoseSlot(3)
			s.MustDo("slot", "create")
			s.Run()
			s.Exec(restore)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "backdated" {
				sandbox.Raced(t)
			} else {
				sandbox.LongExcept(t, "slot advanced")
			}
			s := fixture.NewScene(t, harness.Config{})
			s.Deliver(5)
			lose(s)
			recovers(s, 6)
		})
	}
}

func TestSlotRecreatedAfterPromotionLosesNothing(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, nil)
	s := fixture.NewScene(t, harness.Config{Postgres: pg})
	s.Deliver(3)
	s.Stop()
	s.Must(pg.Promote(t.Context()))
	s.Conn = harness.Connect(t, s.World)
	s.Deliver(2)
	s.LoseSlot(3)
	s.CreateSlotBySQL()
	recovers(s, 6)
}

func withOtherSubject(c *jetstream.StreamConfig) { c.Subjects = append(c.Subjects, "other."+c.Name) }

// setup must see the same message as the leader, or that takes its new slot for one that somebody has recreated.
func TestSetupAfterCleanUpInASharedStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Stream: withOtherSubject})
	s.Deliver(2)
	s.Stop()
	s.MustDo("slot", "drop", "--drop-publication")
	_, err := s.JS.Publish(t.Context(), "other."+s.StreamName, nil)
	s.Must(err)
	s.MustDo("setup")
	s.Deliver(1)
	s.MustDo("status")
}

// Only the slot's own last message shows that it was recreated, and another publisher has written since.
func TestRecreatedSlotIsNoticedInASharedStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Stream: withOtherSubject})
	s.Deliver(1, fixture.NoAudit)
	s.LoseSlot(1)
	s.Exec(`DELETE FROM outbox`)
	_, err := s.JS.Publish(t.Context(), "other."+s.StreamName, nil)
	s.Must(err)
	s.CreateSlotBySQL()
	s.Await(`(SELECT total_txns = 0 FROM pg_stat_replication_slots WHERE slot_name = $1)`, s.Slot) // those of PostgreSQL 14 lag
	harness.Says(t, "status", harness.Answer(s.World, "status"), "the slot was recreated")
	s.Deliver(1, fixture.NoAudit)
	harness.Says(t, "verify", harness.Answer(s.World, "verify"), "may be lost")
}

func TestMoveToAnotherClusterLosesNothing(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	old := fixture.NewScene(t, harness.Config{})
	old.Deliver(5)
	old.Stop()
	old.Write(3)

	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{Major: sandbox.PG(t).Major(), Fresh: true})
	old.Must(err)
	t.Cleanup(func() { old.Must(pg.Close()) })
	s := fixture.NewScene(t, harness.Config{Postgres: pg, NoSlot: true})
	s.Must(s.JS.DeleteStream(t.Context(), s.StreamName))
	s.Slot, s.Publication, s.StreamName, s.Written = old.Slot, old.Publication, old.StreamName, old.Written
	s.Exec(state.DDL + `CREATE PUBLICATION ` + s.Publication + ` FOR TABLE outbox WITH (publish = 'insert');`)
	s.Exec(dumpRows(old, "outbox") + dumpState(old))
	s.CreateSlotBySQL()
	recovers(s, 6)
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
		"few messages":      {limits: harness.LimitMessages(2), unknown: 5},
		"work queue":        {limits: harness.AsWorkQueue, unknown: 5},
		"interest":          {limits: harness.AsInterest, unknown: 5},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fixture.NewScene(t, harness.Config{Stream: c.limits})
			s.MustDo("repair", "--yes") // records the stream's limits
			s.Deliver(5, fixture.NoAudit)
			s.Stop()
			lost := s.Stream().CachedInfo().Config
			s.Must(s.JS.DeleteStream(t.Context(), s.StreamName))
			_, err := s.JS.CreateStream(t.Context(), lost)
			s.Must(err)
			s.AwaitAge(c.age)
			if c.unknown == 0 {
				s.Repairs(5)
				s.ExpectIDs(fixture.EventIDs(1, 5))
			} else {
				s.Expect(3, fixture.Reply{"sent": 0}, "repair", "--yes")
				s.Expect(3, fixture.Reply{"unknown": c.unknown}, "verify")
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
			s.Deliver(2)
			s.LoseSlot(3)
			s.Expect(3, fixture.Reply{"missing": 3, "earlier": 0}, "verify")
			s.Repairs(3)
			s.ExpectIDs(fixture.EventIDs(1, 5))
		})
	}
}

func TestEarlierRowsWestOfUTCAreNotPruned(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := zonelessScene(t, "America/New_York")
	s.Write(1)
	s.MustDo("slot", "create")
	// Hours before the set-up as UTC, and just after it in the database's zone.
	s.Exec(`UPDATE outbox SET created_at = now() AT TIME ZONE 'America/New_York'`)
	s.Deliver(1)
	s.PruneKeeps(1, 1)
	s.Expect(0, fixture.Reply{"state": "stored"}, "trace", "--relay=", fixture.EventID(2))
}

func TestParkedRowSurvivesStaleComment(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Exec(fixture.TakeAnything)
	s.Deliver(2, "--on-poison=park")
	restore := dumpComment(s)
	s.WriteTo("outbox", "bad topic", 1)
	s.Run()
	s.Exec(restore)
	s.PruneKeeps(3, 3)
	s.Expect(3, fixture.Reply{"unstorable": 1}, "verify")
}

func TestRowsLeftOutAreKeptHoweverMany(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Exec(fixture.TakeAnything)
	s.WriteTo("outbox", "bad topic", 10_000)
	s.Run("--on-poison=park")
	s.Stop()
	s.WriteTo("outbox", "bad topic", 7)
	halted := s.Start("--on-poison=halt")
	harness.Exits(t, halted, 4)
	skip := regexp.MustCompile(`--skip-event '([^']+)'`).FindStringSubmatch(halted.Log())
	if skip == nil {
		t.Fatal("relay printed no --skip-event")
	}
	s.Run("--on-poison=park", "--skip-event="+skip[1])
	s.PruneKeeps(1, 10_007)
}

// The advice for one kind of event leads to a command that covers both.
func TestAdviceNamesUnknownAndEarlierEvents(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{NoSlot: true, Stream: harness.LimitMessages(2)})
	s.Exec(`INSERT INTO outbox (topic, payload) VALUES ('earlier', '{}')`)
	s.MustDo("slot", "create")
	s.Deliver(5)
	s.Stop()
	s.Exec(`DELETE FROM relay_state.ledger WHERE last_seq > 0`) // the receipts
	s.LoseSlot(0)
	harness.Says(t, "repair", harness.Answer(s.World, "repair", "--yes"),
		"if a polling job has sent some of them, exclude those", "and with them the unknown events")
	harness.Says(t, "accept", harness.Answer(s.World, "accept", "--yes"), "include 3 unknown and 1 earlier events")
}

func TestErasedStateIsUnknownUntilAccepted(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Stream: harness.LimitMessages(2)})
	s.Deliver(5)
	s.Stop()
	s.Exec(`DROP SCHEMA IF EXISTS relay_state CASCADE; COMMENT ON PUBLICATION ` + s.Publication + ` IS NULL`)
	s.Run()
	s.Expect(3, fixture.Reply{"unknown": 3, "stored": 2, "expired": 0, "balanced": false}, "verify")
	s.Expect(3, fixture.Reply{"sent": 0}, "repair", "--yes")
	s.Expect(0, fixture.Reply{"rows": 2, "rows_unknown": 3}, s.PruneAll()...)
	fixture.ExpectKept(t, s.World, fixture.EventIDs(1, 3)...)

	s.Expect(0, nil, "accept", "--yes")
	s.Expect(0, fixture.Reply{"unknown": 0, "accepted": 3}, "verify")
	s.Repairs(0, "--where=true")
	s.Expect(0, fixture.Reply{"rows": 3}, s.PruneAll()...)
	fixture.ExpectKept(t, s.World)
}

// A ledger that begins without any state takes the slot for an earlier release's. The old comment knows nothing of the loss since.
func TestRestoredCommentDoesNotVouchForAnErasedLedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Stream: harness.AsWorkQueue})
	s.Deliver(1, fixture.NoAudit)
	s.Stop()
	comment := dumpComment(s)
	s.Write(2)
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)
	s.Deliver(1, fixture.NoAudit)
	s.Stop()
	s.Consume(0)
	s.Exec(`DROP SCHEMA relay_state CASCADE; COMMENT ON PUBLICATION ` + s.Publication + ` IS NULL`)
	s.Deliver(1, fixture.NoAudit)
	s.Exec(comment)
	s.Expect(0, fixture.Reply{"rows": 1, "rows_unknown": 4}, s.PruneAll()...)
	fixture.ExpectKept(t, s.World, fixture.EventIDs(1, 4)...)
}

// Only the publication is left, which may also await its first set-up. That would take the lost events for earlier rows.
func TestSlotLostWithAllStateNamesTheRepair(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Deliver(1)
	s.LoseSlot(1)
	s.Exec(`COMMENT ON PUBLICATION ` + s.Publication + ` IS NULL; DROP SCHEMA relay_state CASCADE`)
	s.Must(s.Stream().Purge(t.Context()))
	harness.Exits(t, s.Start(), 5, "relay setup", "relay repair")
	s.Expect(3, nil, "repair", "--yes")
	s.Run()
	s.Expect(3, fixture.Reply{"unknown": 2, "earlier": 0}, "verify")
}

// A comparison's verdicts say nothing about a loss that another process has recorded meanwhile. That must also hold
// when the history is full, so that a further loss no longer changes the number of its entries.
func TestLossRecordedDuringAComparisonStaysUnrepaired(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, earlierLosses := range map[string]int{"the first loss": 0, "a full history": 1000} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fixture.NewScene(t, harness.Config{})
			s.Deliver(1, fixture.NoAudit)
			s.Stop()
			l := ledger.Ledger{Conn: s.Conn, Slot: s.Slot}
			sequence := uint64(100) // beyond the only event, which these losses therefore do not concern
			record := func(losses int) {
				s.Must(l.Update(t.Context(), true, func(h *ledger.Header) error {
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
				s.Must(reconcile.Run(t.Context(), harness.Connect(t, s.World), s.NC, reconcile.Everything(time.Time{}), o, write))
				header, err := l.Header(t.Context(), true)
				s.Must(err)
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
