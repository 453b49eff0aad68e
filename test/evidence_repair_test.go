package test

import (
	"bytes"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

func TestNeverStoredIsNotExpired(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		limit   func(*jetstream.StreamConfig)
		lose    func(*scene) // three events
		expired int
	}{
		"older than max_age": {limitAge, func(s *scene) {
			s.deliver(5)
			s.loseSlot(3)
		}, 5},
		"older than max_age and pruned": {limitAge, func(s *scene) {
			s.loseSlot(3)
			s.awaitAge(400 * time.Millisecond)
			s.MustDo("slot", "create")
			s.run()
			s.pruneKeeps(1, 3)
		}, 0},
		"stream nearly full": {limitMessages(100), func(s *scene) {
			s.write(95)
			s.writeUnpublished(3)
			s.run()
		}, 0},
		"parked and corrected": {limitAge, func(s *scene) {
			s.Exec(takeAnything)
			s.writeTo("outbox", "bad topic", 3)
			s.run("--on-poison=park")
			s.Exec(`UPDATE outbox SET topic = 'a'`)
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, harness.Config{Stream: c.limit})
			c.lose(s)
			if age := s.Stream().CachedInfo().Config.MaxAge; age > 0 {
				s.awaitAge(age)
				s.awaitCount(0)
			}
			s.expect(3, reply{"missing": 3, "expired": c.expired}, "verify")
			s.repairs(3)
			s.expect(0, nil, "verify")
		})
	}
}

// A message that expires before its receipt is as old as max_age would count as purged, and be sent again.
func TestRepairReceiptsAreNotYoungerThanTheirMessages(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{})
	s.loseSlot(3)
	s.MustDo("repair", "--yes")
	sequences := map[uint64]bool{}
	s.must(ledger.Ledger{Conn: s.Conn, Slot: s.Slot}.Read(t.Context(), ledger.Since(0), nil, func(chunk *ledger.Chunk) error {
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
	s := newScene(t, harness.Config{Stream: func(c *jetstream.StreamConfig) { c.MaxBytes = 100_000 }})
	s.Exec(`INSERT INTO outbox (topic, payload) SELECT 'a', to_jsonb(repeat('x', 21000)) FROM generate_series(1, 20)`)
	s.run()
	s.WaitRecorded()
	s.expect(0, reply{"stored": 4, "expired": 16}, "verify")
	s.repairs(0)
}

func TestRepairLeavesWhatAnEarlierLimitRemoved(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Stream: limitMessages(10)})
	s.deliver(100)
	cfg := s.Stream().CachedInfo().Config
	cfg.MaxMsgs = 20
	_, err := s.JS.UpdateStream(t.Context(), cfg)
	s.must(err)
	s.expect(0, reply{"stored": 10, "expired": 90}, "verify")
	s.repairs(0)
	s.ExpectIDs(eventIDs(91, 100))
}

func TestRepairLeavesWhatAPollerSentWestOfUTC(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := zonelessScene(t, "America/New_York")
	s.write(13)
	s.MustDo("slot", "create")
	s.repairs(3, "--where", whereEvent(">", 10))
	s.expect(0, reply{"stored": 3, "earlier": 10}, "verify")
	s.repairs(0)
	s.ExpectIDs(eventIDs(11, 13))
}

func TestErasedMessageCanStayErased(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{})
	s.deliver(7)
	s.must(s.Stream().DeleteMsg(t.Context(), 6))
	s.must(s.Stream().Purge(t.Context(), jetstream.WithPurgeSequence(4)))
	s.loseSlot(2)
	s.expect(3, reply{"missing": 6, "removed": 4}, "verify")

	s.Do("repair", "--yes", "--only", whereEvent(">", 7))
	want := append(eventIDs(4, 5), eventIDs(7, 9)...)
	s.ExpectIDs(want)

	s.expect(0, nil, "accept", "--yes", "--only", whereEvent("=", 6))
	s.repairs(3, "--where=true")
	s.ExpectIDs(append(want, eventIDs(1, 3)...))
	s.expect(0, reply{"stored": 8, "accepted": 1}, "verify")
}

func TestMalformedConditionIsRefused(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{})
	refused := func(condition string) {
		for _, use := range [][2]string{{"accept", "--only"}, {"repair", "--only"}, {"repair", "--where"}} {
			code, _, stderr := s.Do(use[0], "--yes", "--wait=0s", use[1], condition)
			if code != 1 {
				t.Errorf("%s %s: exit %d", use, condition, code)
			}
			says(t, use[0], stderr, condition)
		}
	}
	refused("no_such_column = 1") // although there is no row to try it on
	s.loseSlot(2)
	refused("false) OR (true")
	s.expect(3, reply{"missing": 2}, "verify")
}

func TestRepairRecreatesTheSlotOfAnEmptyTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, recreate := range map[string]func(*scene){
		"at once": func(*scene) {},
		"after slot create": func(s *scene) {
			s.MustDo("slot", "create")
			s.run()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, harness.Config{})
			s.deliver(5)
			s.expect(0, reply{"rows": 5}, s.pruneAll()...)
			s.loseSlot(0)
			recreate(s)
			s.repairs(0)
			s.run()
			s.expect(0, reply{"table_rows": 0}, "verify")
			s.expect(0, nil, "status", "--relay=")
			s.deliver(1)
			s.ExpectIDs(eventIDs(1, 6))
		})
	}
}

func TestRepairRecreatesTheSlotWhateverTheStreamRemoves(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	eachForgetfulStream(t, func(s *scene) {
		s.loseSlot(3)
		s.repairs(3)
		s.run()
		s.expect(0, reply{"table_rows": 8}, "verify")
	})
}

func TestRepairRecreatesTheSlotUnderRowSecurity(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{})
	s.deliver(5)
	role, as := leastRole(t, s.World)
	s.Exec(state.DDL + state.GrantSQL(role) + `ALTER PUBLICATION ` + s.Publication + ` OWNER TO ` + role)
	s.Exec(`ALTER TABLE outbox ENABLE ROW LEVEL SECURITY; CREATE POLICY tenant ON outbox USING (` + whereEvent("<", 3) + `)`)
	s.loseSlot(3)

	_, stdout, stderr := s.Do("repair", "--yes", as)
	if s.text(`SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1`, s.Slot) != "1" {
		t.Fatalf("repair created no slot\n%s%s", stdout, stderr)
	}
	s.run(as)
	for _, command := range [][]string{{"verify", as}, s.pruneAll(as)} {
		code, stdout, stderr := s.Do(command...)
		if code == 0 {
			t.Errorf("relay %s exits 0 although it cannot see all rows", command[0])
		}
		says(t, command[0], stdout+stderr, "BYPASSRLS")
	}
	s.Exec(`ALTER ROLE ` + role + ` BYPASSRLS`)
	s.repairs(3, as)
	s.ExpectIDs(eventIDs(1, 8))
}

// After each turn the leader must read back what the repair has sent. However long that takes, the repair waits for it.
func TestRepairWaitsForASlowLeader(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const lost, turn, fixedRest = 20, time.Second, 500 * time.Millisecond
	s := newScene(t, harness.Config{})
	toLeader := harness.Proxy(t, sandbox.JetStream(t).Addr())
	s.deliver(lost, noAudit, "--nats-url=nats://"+toLeader.Addr())
	s.must(s.Stream().Purge(t.Context()))
	s.awaitAge(200 * time.Millisecond) // the duplicate window

	hook, held := sandbox.HoldFirst(func(m sandbox.NATSMessage) bool { return bytes.Contains(m.Body, []byte("Relay-Repaired")) })
	s.NATSProxy.OnNATS(hook)
	repair := s.StartCommand("repair", "--yes")
	select {
	case <-held:
	case <-repair.Done():
		t.Fatalf("the repair has sent nothing:\n%s", repair.Log())
	}
	toLeader.Freeze()
	s.write(1)
	s.awaitAge(turn)
	s.NATSProxy.Release()
	s.awaitAge(3 * fixedRest)
	toLeader.Thaw()
	if code := repair.Exit(); code != 0 {
		t.Fatalf("exit %d:\n%s", code, repair.Log())
	}
	s.WaitCount(lost + 1)
	if ids := s.IDs(); ids[lost] == eventID(lost+1) {
		t.Errorf("the new event has waited for the whole repair: %v", ids)
	}
}

// Neither a receipt nor a message is left of the repaired event.
func TestParkedEventIsRepairedOnceWithoutALedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Stream: asInterest})
	role, as := leastRole(t, s.World)
	s.Exec(takeAnything)
	s.Exec(`ALTER PUBLICATION ` + s.Publication + ` OWNER TO ` + role)
	s.writeTo("outbox", "bad topic", 1)
	s.run(as, "--on-poison=park")
	s.Exec(`UPDATE outbox SET topic = 'a'`)
	for range 2 {
		s.Do("repair", "--yes", as)
		if got := s.lastSequence(); got != 1 {
			t.Fatalf("the stream has stored %d messages, want 1", got)
		}
	}
}
