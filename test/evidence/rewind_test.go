package evidence

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// rewoundScene has delivered seven events, of which the broker has lost the last four. No relay runs.
func rewoundScene(t *testing.T) *fixture.Scene {
	t.Helper()
	f := harness.StartRestorableNATS(t)
	s := fixture.SceneOf(t, f.World)
	s.Deliver(3, fixture.NoAudit)
	s.Stop()
	f.Keep()
	s.Deliver(4, fixture.NoAudit)
	s.Stop()
	f.Forget()
	return s
}

// The broker goes back to an older store while no relay runs, and another publisher takes the sequences of the lost events.
func TestReceiptsFallWithTheBrokersHistory(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, notice := range map[string]func(*fixture.Scene){
		"the audit": func(s *fixture.Scene) {
			s.Run(fixture.AuditOften)
			s.Relay.WaitLog("code=events_missing events=4")
		},
		"the next receipt": func(s *fixture.Scene) {
			s.Deliver(1, fixture.NoAudit)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := rewoundScene(t)
			s.PublishOthers(6)
			notice(s)
			s.Stop()
			s.Expect(3, fixture.Reply{"missing": 4, "removed": 4}, "verify")
			s.ExpireAll()
			s.Expect(3, fixture.Reply{"expired": s.Written - 4}, "verify")
			s.PruneKeeps(4, 7)
		})
	}
}

// As before, but the message at the last lost sequence is gone, as it would be in a work queue.
func TestLostHistoryShowsBelowAMessageThatIsGone(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, takeSequences := range map[string]func(*fixture.Scene){
		"another publisher": func(s *fixture.Scene) {
			s.PublishOthers(6)
			s.Must(s.Stream().DeleteMsg(t.Context(), 7))
			s.Deliver(1, fixture.NoAudit)
		},
		"relay, before it writes its first receipt": func(s *fixture.Scene) {
			s.Run(fixture.NoAudit)
			blocker := harness.Connect(t, s.World)
			_, err := blocker.Exec(t.Context(), `BEGIN; LOCK relay_state.ledger`)
			s.Must(err)
			s.Write(1)
			s.Await(`EXISTS (SELECT FROM pg_locks WHERE relation = 'relay_state.ledger'::regclass AND NOT granted)`)
			s.Write(5)
			s.WaitCount(9)
			for sequence := uint64(4); sequence <= 8; sequence++ {
				s.Must(s.Stream().DeleteMsg(t.Context(), sequence))
			}
			s.Must(blocker.Close(t.Context()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := rewoundScene(t)
			takeSequences(s)
			s.WaitRecorded()
			s.Stop()
			// Only this record outlasts the newer receipts for those sequences.
			if losses := s.Text(`SELECT jsonb_path_query_array(value, '$.**.rewound') FROM relay_state.slots WHERE section = 'ledger'`); losses == "[]" {
				t.Error("the ledger has not recorded the loss")
			}
			s.ExpireAll()
			s.PruneKeeps(4, 7)
		})
	}
}

// A purge is one range in the ledger's header, and outlasts the time at which the messages would have expired.
func TestPurgeStaysALoss(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Deliver(50, fixture.AuditOften)
	s.Relay.WaitLog("audit pass")
	s.Stop() // a comparison that a purge overtakes notes each message
	const entries = `SELECT sum(length(entries)) FROM relay_state.ledger`
	before := s.Text(entries)
	s.Must(s.Stream().Purge(t.Context(), jetstream.WithPurgeKeep(10)))
	s.Run(fixture.AuditOften)
	s.Relay.WaitLog("code=events_missing events=40")
	if after := s.Text(entries); after != before {
		t.Errorf("the ledger has grown from %s to %s bytes", before, after)
	}
	s.Must(s.Stream().DeleteMsg(t.Context(), 45))
	s.Relay.WaitLog("code=events_missing events=41")
	s.ExpireAll()
	s.Expect(3, fixture.Reply{"missing": 41, "expired": 9}, "verify")

	// An earlier release cannot read the ledger for as long as it would misread it.
	const version = `(SELECT version FROM relay_state.slots WHERE section = 'ledger')`
	s.Await(version + ` = 2`)
	s.Expect(0, fixture.Reply{"accepted": 41}, "accept", "--yes", "--only=true")
	s.Await(version + ` = 1`)
}

// The second insert gets the first one's sequence, so its receipt is younger than the message that expires.
func TestExpiryOfAnEventInsertedTwiceIsNoPurge(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const age = 8 * time.Second
	s := fixture.SceneOf(t, harness.New(t, harness.Config{DDL: []string{fixture.KeylessTable}, Stream: func(c *jetstream.StreamConfig) {
		c.MaxAge, c.Duplicates = age, age
	}}))
	s.Deliver(1, fixture.AuditOften)
	s.AwaitAge(age / 4)
	s.Written = 0
	s.Deliver(1)
	s.AwaitCount(0)
	s.Expect(0, fixture.Reply{"expired": 2}, "verify")
}
