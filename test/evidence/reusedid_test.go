package evidence

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// restartSequence loses an event that has the id and the payload of the table's first row.
func restartSequence(s *fixture.Scene) {
	s.Stop()
	s.Exec(`TRUNCATE outbox RESTART IDENTITY`)
	writeSerial(s, "lost")
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)
	s.Run()
}

func expectRows(s *fixture.Scene, want string) {
	s.T.Helper()
	if got := s.Text(`SELECT coalesce(string_agg(topic, ','), '') FROM outbox`); got != want {
		s.T.Errorf("the outbox has the topics %q, want %q", got, want)
	}
}

func TestRestartedSequenceInheritsNoReceipt(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{DDL: []string{serialTable}})
	writeSerial(s, "delivered")
	s.Run()
	restartSequence(s)
	s.Expect(3, fixture.Reply{"id_reused": 1}, "verify")
	s.MustDo(s.PruneAll()...)
	expectRows(s, "lost")
}

func TestRestartedSequenceIsNotEarlier(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{NoSlot: true, DDL: []string{serialTable}})
	writeSerial(s, "earlier")
	s.MustDo("slot", "create")
	s.Expect(0, fixture.Reply{"earlier": 1}, "verify")
	restartSequence(s)
	s.Expect(3, fixture.Reply{"unknown": 1, "earlier": 0}, "verify")
}

func TestEarlierRowsMayShareAnID(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{NoSlot: true, DDL: []string{fixture.KeylessTable}})
	s.Write(1)
	s.Exec(`INSERT INTO outbox SELECT id, topic, payload, created_at - interval '1 d' FROM outbox`)
	s.MustDo("slot", "create")
	s.Expect(0, fixture.Reply{"earlier": 2}, "verify")
}

// An application's clock or local time can be ahead of the commit, as the rows of a restarted sequence are.
func TestUpdatedRowKeepsItsReceipt(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{DDL: []string{serialTable}})
	s.CreatedAt = "now() + interval '1 h'"
	writeSerial(s, "relayed")
	s.Run()
	s.WaitRecorded()
	s.Stop()
	writeSerial(s, "repaired")
	s.Exec(`SELECT pg_drop_replication_slot($1)`, s.Slot)
	s.Repairs(1)
	s.Exec(`UPDATE outbox SET payload = '{}'`)
	s.Expect(0, fixture.Reply{"stored": 2}, "verify", "--subject="+s.Subject("v2.{topic}"))
}

// The audit and the automatic repair also compare only recent rows.
func TestRecentRowInheritsNoReceiptOfAnOlderOne(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.KeylessScene(t)
	s.CreatedAt = "now() - interval '2 h'"
	s.Deliver(1, "--audit-every=0")
	s.Written, s.CreatedAt = 0, "now()"
	s.Exec(`BEGIN`)
	s.AlterPublication("DROP")
	s.WriteTo("outbox", "lost", 1)
	s.AlterPublication("ADD")
	s.Exec(`COMMIT`)
	s.Expect(3, fixture.Reply{"id_reused": 1}, "verify", "--since=1h")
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
			s := fixture.NewScene(t, harness.Config{DDL: []string{fixture.KeylessTable}, Stream: func(c *jetstream.StreamConfig) {
				c.Retention, c.Duplicates = jetstream.InterestPolicy, time.Hour // without a consumer it keeps no message
			}})
			for _, statement := range statements {
				s.Exec(statement)
			}
			s.Run("--audit-every=0")
			s.Stop() // writes the last receipts
			s.Expect(3, fixture.Reply{"expired": 1, "missing": 0, "id_reused": 1}, "verify")
			s.Exec(`DELETE FROM outbox WHERE topic = 'a' AND payload = '1'`)
			if name != "other topic, one transaction" { // alone, that row looks like a replay under a new subject template
				s.Expect(3, fixture.Reply{"id_reused": 1}, "verify")
			}
		})
	}
}

func TestEarlierRowsSurviveAnotherTimeType(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{NoSlot: true, DDL: []string{serialTable}})
	s.CreatedAt = "'2020-01-02 03:04:05.678901+00'"
	writeSerial(s, "earlier")
	s.MustDo("slot", "create")
	s.Exec(`ALTER TABLE outbox ALTER created_at TYPE timestamptz(3)`)
	s.Expect(0, fixture.Reply{"earlier": 1}, "verify")
}

func TestPollerMayHaveUsedAnotherSubject(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{NoSlot: true, DDL: []string{serialTable}})
	s.CreatedAt = "now() + interval '1 h'"
	writeSerial(s, "a")
	_, err := s.JS.Publish(t.Context(), s.Subject("poller"), []byte("1"), jetstream.WithMsgID("1"))
	s.Must(err)
	s.MustDo("slot", "create")
	s.Expect(0, fixture.Reply{"stored": 1}, "verify")
}
