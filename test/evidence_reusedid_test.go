package test

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// restartSequence loses an event that has the id and the payload of the table's first row.
func (s *scene) restartSequence() {
	s.stop()
	s.Exec(`TRUNCATE outbox RESTART IDENTITY`)
	s.writeSerial("lost")
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)
	s.run()
}

func (s *scene) expectRows(want string) {
	s.t.Helper()
	if got := s.text(`SELECT coalesce(string_agg(topic, ','), '') FROM outbox`); got != want {
		s.t.Errorf("the outbox has the topics %q, want %q", got, want)
	}
}

func TestRestartedSequenceInheritsNoReceipt(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{DDL: []string{serialTable}})
	s.writeSerial("delivered")
	s.run()
	s.restartSequence()
	s.expect(3, reply{"id_reused": 1}, "verify")
	s.MustDo(s.pruneAll()...)
	s.expectRows("lost")
}

func TestRestartedSequenceIsNotEarlier(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{NoSlot: true, DDL: []string{serialTable}})
	s.writeSerial("earlier")
	s.MustDo("slot", "create")
	s.expect(0, reply{"earlier": 1}, "verify")
	s.restartSequence()
	s.expect(3, reply{"unknown": 1, "earlier": 0}, "verify")
}

func TestEarlierRowsMayShareAnID(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{NoSlot: true, DDL: []string{keylessTable}})
	s.write(1)
	s.Exec(`INSERT INTO outbox SELECT id, topic, payload, created_at - interval '1 d' FROM outbox`)
	s.MustDo("slot", "create")
	s.expect(0, reply{"earlier": 2}, "verify")
}

// An application's clock or local time can be ahead of the commit, as the rows of a restarted sequence are.
func TestUpdatedRowKeepsItsReceipt(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{DDL: []string{serialTable}})
	s.createdAt = "now() + interval '1 h'"
	s.writeSerial("relayed")
	s.run()
	s.WaitRecorded()
	s.stop()
	s.writeSerial("repaired")
	s.Exec(`SELECT pg_drop_replication_slot($1)`, s.Slot)
	s.repairs(1)
	s.Exec(`UPDATE outbox SET payload = '{}'`)
	s.expect(0, reply{"stored": 2}, "verify", "--subject="+s.Subject("v2.{topic}"))
}

// The audit and the automatic repair also compare only recent rows.
func TestRecentRowInheritsNoReceiptOfAnOlderOne(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := keylessScene(t)
	s.createdAt = "now() - interval '2 h'"
	s.deliver(1, "--audit-every=0")
	s.written, s.createdAt = 0, "now()"
	s.Exec(`BEGIN`)
	s.alterPublication("DROP")
	s.writeTo("outbox", "lost", 1)
	s.alterPublication("ADD")
	s.Exec(`COMMIT`)
	s.expect(3, reply{"id_reused": 1}, "verify", "--since=1h")
}

// JetStream answers the second event with the first one's sequence, whose message relay can no longer compare.
func TestDuplicateAckOfAConsumedMessageIsNoEvidence(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const insert = `INSERT INTO outbox VALUES ('00000000-0000-0000-0000-000000000001', `
	const first, topic, payload = insert + `'a', '1', now());`, insert + `'lost', '1', now());`, insert + `'a', '"lost"', now());`
	for name, statements := range map[string][]string{
		"other topic":                    {first, topic},
		"other topic, one transaction":   {first + topic},
		"other payload, one transaction": {first + payload},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, harness.Config{DDL: []string{keylessTable}, Stream: func(c *jetstream.StreamConfig) {
				c.Retention, c.Duplicates = jetstream.InterestPolicy, time.Hour // without a consumer it keeps no message
			}})
			for _, statement := range statements {
				s.Exec(statement)
			}
			s.run("--audit-every=0")
			s.stop() // writes the last receipts
			s.expect(3, reply{"expired": 1, "missing": 0, "id_reused": 1}, "verify")
			s.Exec(`DELETE FROM outbox WHERE topic = 'a' AND payload = '1'`)
			if name != "other topic, one transaction" { // alone, that row looks like a replay under a new subject template
				s.expect(3, reply{"id_reused": 1}, "verify")
			}
		})
	}
}

func TestEarlierRowsSurviveAnotherTimeType(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{NoSlot: true, DDL: []string{serialTable}})
	s.createdAt = "'2020-01-02 03:04:05.678901+00'"
	s.writeSerial("earlier")
	s.MustDo("slot", "create")
	s.Exec(`ALTER TABLE outbox ALTER created_at TYPE timestamptz(3)`)
	s.expect(0, reply{"earlier": 1}, "verify")
}

func TestPollerMayHaveUsedAnotherSubject(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{NoSlot: true, DDL: []string{serialTable}})
	s.createdAt = "now() + interval '1 h'"
	s.writeSerial("a")
	_, err := s.JS.Publish(t.Context(), s.Subject("poller"), []byte("1"), jetstream.WithMsgID("1"))
	s.must(err)
	s.MustDo("slot", "create")
	s.expect(0, reply{"stored": 1}, "verify")
}
