package evidence

import (
	"bytes"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

func TestNeverStoredIsNotExpired(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		limit   func(*jetstream.StreamConfig)
		lose    func(*fixture.Scene) // three events
		expired int
	}{
		"older than max_age": {harness.LimitAge, func(s *fixture.Scene) {
			s.Deliver(5)
			s.LoseSlot(3)
		}, 5},
		"older than max_age and pruned": {harness.LimitAge, func(s *fixture.Scene) {
			s.LoseSlot(3)
			s.AwaitAge(400 * time.Millisecond)
			s.MustDo("slot", "create")
			s.Run()
			s.PruneKeeps(1, 3)
		}, 0},
		"stream nearly full": {harness.LimitMessages(100), func(s *fixture.Scene) {
			s.Write(95)
			s.WriteUnpublished(3)
			s.Run()
		}, 0},
		"parked and corrected": {harness.LimitAge, func(s *fixture.Scene) {
			s.Exec(fixture.TakeAnything)
			s.WriteTo("outbox", "bad topic", 3)
			s.Run("--on-poison=park")
			s.Exec(`UPDATE outbox SET topic = 'a'`)
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fixture.NewScene(t, harness.Config{Stream: c.limit})
			c.lose(s)
			if age := s.Stream().CachedInfo().Config.MaxAge; age > 0 {
				s.AwaitAge(age)
				s.AwaitCount(0)
			}
			s.Expect(3, fixture.Reply{"missing": 3, "expired": c.expired}, "verify")
			s.Repairs(3)
			s.Expect(0, nil, "verify")
		})
	}
}

// A message that expires before its receipt is as old as max_age would count as purged, and be sent again.
func TestRepairReceiptsAreNotYoungerThanTheirMessages(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.LoseSlot(3)
	s.MustDo("repair", "--yes")
	sequences := map[uint64]bool{}
	s.Must(ledger.Ledger{Conn: s.Conn, Slot: s.Slot}.Read(t.Context(), ledger.Since(0), nil, func(chunk *ledger.Chunk) error {
		for e := range chunk.Entries() {
			m, err := s.Stream().GetMsg(t.Context(), e.Sequence)
			if err != nil {
				return err
			}
			sequences[e.Sequence] = true
			if late := time.UnixMicro(e.Committed).Sub(m.Time); late > 0 {
				t.Errorf("receipt %d is %s younger than its message", e.Sequence, late)
			}
		}
		return nil
	}))
	if len(sequences) != 3 {
		t.Errorf("receipts for %v, want three", sequences)
	}
}

func TestRepairLeavesWhatMaxBytesRemoved(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Stream: func(c *jetstream.StreamConfig) { c.MaxBytes = 100_000 }})
	s.Exec(`INSERT INTO outbox (topic, payload) SELECT 'a', to_jsonb(repeat('x', 21000)) FROM generate_series(1, 20)`)
	s.Run()
	s.WaitRecorded()
	s.Expect(0, fixture.Reply{"stored": 4, "expired": 16}, "verify")
	s.Repairs(0)
}

func TestRepairLeavesWhatAnEarlierLimitRemoved(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Stream: harness.LimitMessages(10)})
	s.Deliver(100)
	cfg := s.Stream().CachedInfo().Config
	cfg.MaxMsgs = 20
	_, err := s.JS.UpdateStream(t.Context(), cfg)
	s.Must(err)
	s.Expect(0, fixture.Reply{"stored": 10, "expired": 90}, "verify")
	s.Repairs(0)
	s.ExpectIDs(fixture.EventIDs(91, 100))
}

func TestRepairLeavesWhatAPollerSentWestOfUTC(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := zonelessScene(t, "America/New_York")
	s.Write(13)
	s.MustDo("slot", "create")
	s.Repairs(3, "--where", fixture.WhereEvent(">", 10))
	s.Expect(0, fixture.Reply{"stored": 3, "earlier": 10}, "verify")
	s.Repairs(0)
	s.ExpectIDs(fixture.EventIDs(11, 13))
}

func TestErasedMessageCanStayErased(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Deliver(7)
	s.Must(s.Stream().DeleteMsg(t.Context(), 6))
	s.Must(s.Stream().Purge(t.Context(), jetstream.WithPurgeSequence(4)))
	s.LoseSlot(2)
	s.Expect(3, fixture.Reply{"missing": 6, "removed": 4}, "verify")

	s.Do("repair", "--yes", "--only", fixture.WhereEvent(">", 7))
	want := append(fixture.EventIDs(4, 5), fixture.EventIDs(7, 9)...)
	s.ExpectIDs(want)

	s.Expect(0, nil, "accept", "--yes", "--only", fixture.WhereEvent("=", 6))
	s.Repairs(3, "--where=true")
	s.ExpectIDs(append(want, fixture.EventIDs(1, 3)...))
	s.Expect(0, fixture.Reply{"stored": 8, "accepted": 1}, "verify")
}

func TestMalformedConditionIsRefused(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	refused := func(condition string) {
		for _, use := range [][2]string{{"accept", "--only"}, {"repair", "--only"}, {"repair", "--where"}} {
			code, _, stderr := s.Do(use[0], "--yes", "--wait=0s", use[1], condition)
			if code != 1 {
				t.Errorf("%s %s: exit %d", use, condition, code)
			}
			harness.Says(t, use[0], stderr, condition)
		}
	}
	refused("no_such_column = 1") // although there is no row to try it on
	s.LoseSlot(2)
	refused("false) OR (true")
	s.Expect(3, fixture.Reply{"missing": 2}, "verify")
}

func TestRepairRecreatesTheSlotOfAnEmptyTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, recreate := range map[string]func(*fixture.Scene){
		"at once": func(*fixture.Scene) {},
		"after slot create": func(s *fixture.Scene) {
			s.MustDo("slot", "create")
			s.Run()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fixture.NewScene(t, harness.Config{})
			s.Deliver(5)
			s.Expect(0, fixture.Reply{"rows": 5}, s.PruneAll()...)
			s.LoseSlot(0)
			recreate(s)
			s.Repairs(0)
			s.Run()
			s.Expect(0, fixture.Reply{"table_rows": 0}, "verify")
			s.Expect(0, nil, "status", "--relay=")
			s.Deliver(1)
			s.ExpectIDs(fixture.EventIDs(1, 6))
		})
	}
}

func TestRepairRecreatesTheSlotWhateverTheStreamRemoves(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	fixture.EachForgetfulStream(t, func(s *fixture.Scene) {
		s.LoseSlot(3)
		s.Repairs(3)
		s.Run()
		s.Expect(0, fixture.Reply{"table_rows": 8}, "verify")
	})
}

func TestRepairRecreatesTheSlotUnderRowSecurity(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Deliver(5)
	role, as := fixture.LeastRole(t, s.World)
	s.Exec(state.DDL + state.GrantSQL(role) + `ALTER PUBLICATION ` + s.Publication + ` OWNER TO ` + role)
	s.Exec(`ALTER TABLE outbox ENABLE ROW LEVEL SECURITY; CREATE POLICY tenant ON outbox USING (` + fixture.WhereEvent("<", 3) + `)`)
	s.LoseSlot(3)

	_, stdout, stderr := s.Do("repair", "--yes", as)
	if s.Text(`SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1`, s.Slot) != "1" {
		t.Fatalf("repair created no slot\n%s%s", stdout, stderr)
	}
	s.Run(as)
	for _, command := range [][]string{{"verify", as}, s.PruneAll(as)} {
		code, stdout, stderr := s.Do(command...)
		if code == 0 {
			t.Errorf("relay %s exits 0 although it cannot see all rows", command[0])
		}
		harness.Says(t, command[0], stdout+stderr, "BYPASSRLS")
	}
	s.Exec(`ALTER ROLE ` + role + ` BYPASSRLS`)
	s.Repairs(3, as)
	s.ExpectIDs(fixture.EventIDs(1, 8))
}

// After each turn the leader must read back what the repair has sent. However long that takes, the repair waits for it.
func TestRepairWaitsForASlowLeader(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const lost, turn, fixedRest = 20, time.Second, 500 * time.Millisecond
	s := fixture.NewScene(t, harness.Config{})
	toLeader := harness.Proxy(t, sandbox.JetStream(t).Addr())
	s.Deliver(lost, fixture.NoAudit, "--nats-url=nats://"+toLeader.Addr())
	s.Must(s.Stream().Purge(t.Context()))
	s.AwaitAge(200 * time.Millisecond) // the duplicate window

	hook, held := sandbox.HoldFirst(func(m sandbox.NATSMessage) bool { return bytes.Contains(m.Body, []byte("Relay-Repaired")) })
	s.NATSProxy.OnNATS(hook)
	repair := s.StartCommand("repair", "--yes")
	select {
	case <-held:
	case <-repair.Done():
		t.Fatalf("the repair has sent nothing:\n%s", repair.Log())
	}
	toLeader.Freeze()
	s.Write(1)
	s.AwaitAge(turn)
	s.NATSProxy.Release()
	s.AwaitAge(3 * fixedRest)
	toLeader.Thaw()
	if code := repair.Exit(); code != 0 {
		t.Fatalf("exit %d:\n%s", code, repair.Log())
	}
	s.WaitCount(lost + 1)
	if ids := s.IDs(); ids[lost] == fixture.EventID(lost+1) {
		t.Errorf("the new event has waited for the whole repair: %v", ids)
	}
}

// Neither a receipt nor a message is left of the repaired event.
func TestParkedEventIsRepairedOnceWithoutALedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Stream: harness.AsInterest})
	role, as := fixture.LeastRole(t, s.World)
	s.Exec(fixture.TakeAnything)
	s.Exec(`ALTER PUBLICATION ` + s.Publication + ` OWNER TO ` + role)
	s.WriteTo("outbox", "bad topic", 1)
	s.Run(as, "--on-poison=park")
	s.Exec(`UPDATE outbox SET topic = 'a'`)
	for range 2 {
		s.Do("repair", "--yes", as)
		if got := s.LastSequence(); got != 1 {
			t.Fatalf("the stream has stored %d messages, want 1", got)
		}
	}
}
