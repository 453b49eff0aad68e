package test

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// rewoundScene has delivered seven events, of which the broker has lost the last four. No relay runs.
func rewoundScene(t *testing.T) *scene {
	t.Helper()
	f := startRestorableNATS(t)
	s := sceneOf(t, f.w)
	s.deliver(3, noAudit)
	s.stop()
	f.keep()
	s.deliver(4, noAudit)
	s.stop()
	f.forget()
	return s
}

func (s *scene) publishOthers(n int) {
	s.t.Helper()
	for range n {
		_, err := s.JS.Publish(s.t.Context(), s.Subject("other"), nil)
		s.must(err)
	}
}

// The broker goes back to an older store while no relay runs, and another publisher takes the sequences of the lost events.
func TestReceiptsFallWithTheBrokersHistory(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, notice := range map[string]func(*scene){
		"the audit": func(s *scene) {
			s.run(auditOften)
			s.relay.WaitLog("code=events_missing events=4")
		},
		"the next receipt": func(s *scene) {
			s.deliver(1, noAudit)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := rewoundScene(t)
			s.publishOthers(6)
			notice(s)
			s.stop()
			s.expect(3, reply{"missing": 4, "removed": 4}, "verify")
			s.expireAll()
			s.expect(3, reply{"expired": s.written - 4}, "verify")
			s.pruneKeeps(4, 7)
		})
	}
}

// As before, but the message at the last lost sequence is gone, as it would be in a work queue.
func TestLostHistoryShowsBelowAMessageThatIsGone(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, takeSequences := range map[string]func(*scene){
		"another publisher": func(s *scene) {
			s.publishOthers(6)
			s.must(s.Stream().DeleteMsg(t.Context(), 7))
			s.deliver(1, noAudit)
		},
		"relay, before it writes its first receipt": func(s *scene) {
			s.run(noAudit)
			blocker := connect(t, s.World)
			_, err := blocker.Exec(t.Context(), `BEGIN; LOCK relay_state.ledger`)
			s.must(err)
			s.write(1)
			s.await(`EXISTS (SELECT FROM pg_locks WHERE relation = 'relay_state.ledger'::regclass AND NOT granted)`)
			s.write(5)
			s.WaitCount(9)
			for sequence := uint64(4); sequence <= 8; sequence++ {
				s.must(s.Stream().DeleteMsg(t.Context(), sequence))
			}
			s.must(blocker.Close(t.Context()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := rewoundScene(t)
			takeSequences(s)
			s.WaitRecorded()
			s.stop()
			// Only this record outlasts the newer receipts for those sequences.
			if losses := s.text(`SELECT jsonb_path_query_array(value, '$.**.rewound') FROM relay_state.slots WHERE section = 'ledger'`); losses == "[]" {
				t.Error("the ledger has not recorded the loss")
			}
			s.expireAll()
			s.pruneKeeps(4, 7)
		})
	}
}

// A purge is one range in the ledger's header, and outlasts the time at which the messages would have expired.
func TestPurgeStaysALoss(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{})
	s.deliver(50, auditOften)
	s.relay.WaitLog("audit pass")
	s.stop() // a comparison that a purge overtakes notes each message
	const entries = `SELECT sum(length(entries)) FROM relay_state.ledger`
	before := s.text(entries)
	s.must(s.Stream().Purge(t.Context(), jetstream.WithPurgeKeep(10)))
	s.run(auditOften)
	s.relay.WaitLog("code=events_missing events=40")
	if after := s.text(entries); after != before {
		t.Errorf("the ledger has grown from %s to %s bytes", before, after)
	}
	s.must(s.Stream().DeleteMsg(t.Context(), 45))
	s.relay.WaitLog("code=events_missing events=41")
	s.expireAll()
	s.expect(3, reply{"missing": 41, "expired": 9}, "verify")

	// An earlier release cannot read the ledger for as long as it would misread it.
	const version = `(SELECT version FROM relay_state.slots WHERE section = 'ledger')`
	s.await(version + ` = 2`)
	s.expect(0, reply{"accepted": 41}, "accept", "--yes", "--only=true")
	s.await(version + ` = 1`)
}

// The second insert gets the first one's sequence, so its receipt is younger than the message that expires.
func TestExpiryOfAnEventInsertedTwiceIsNoPurge(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const age = 8 * time.Second
	s := sceneOf(t, harness.New(t, harness.Config{DDL: []string{keylessTable}, Stream: func(c *jetstream.StreamConfig) {
		c.MaxAge, c.Duplicates = age, age
	}}))
	s.deliver(1, auditOften)
	s.awaitAge(age / 4)
	s.written = 0
	s.deliver(1)
	s.awaitCount(0)
	s.expect(0, reply{"expired": 2}, "verify")
}
