package evidence

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

func TestVerifyAndTraceFindStoredEvents(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const ahead = "now() + interval '5 min'"
	for name, c := range map[string]struct{ createdAt, payload, subject string }{
		"payload updated":     {ahead, "'{}'", "{topic}"},
		"subject changed":     {ahead, "payload", "v2.{topic}"},
		"created_at ahead":    {ahead, "payload", "{topic}"},
		"created_at infinity": {"'infinity'", "payload", "{topic}"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fixture.NewScene(t, harness.Config{})
			s.Write(1)
			s.CreatedAt = c.createdAt
			s.Deliver(1)
			s.Exec(`UPDATE outbox SET payload = ` + c.payload + ` WHERE payload <> ` + c.payload)
			subject := "--subject=" + s.Subject(c.subject)
			s.Expect(0, fixture.Reply{"stored": 2, "id_reused": 0}, "verify", subject)
			for _, id := range fixture.EventIDs(1, 2) {
				s.Expect(0, fixture.Reply{"state": "stored"}, "trace", "--relay=", subject, id)
			}
		})
	}
}

func TestForeignMessageWithTheSameIDIsNoEvidence(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Deliver(2)
	_, err := s.JS.Publish(t.Context(), s.Subject("a"), []byte("other"), jetstream.WithMsgID(fixture.EventID(3)))
	s.Must(err)
	s.WriteUnpublished(1)
	s.Run()
	s.Expect(3, fixture.Reply{"stored": 2, "id_reused": 1}, "verify")
	s.Expect(3, fixture.Reply{"state": "id_reused"}, "trace", "--relay=", fixture.EventID(3))
	s.PruneKeeps(3, 3)
}

func outboxInSchema(schema string) string {
	return fmt.Sprintf(`CREATE SCHEMA %[1]s;
		CREATE TABLE %[1]s.outbox (id uuid PRIMARY KEY, topic text NOT NULL, payload jsonb NOT NULL, created_at timestamptz)`, schema)
}

func TestVerifyFailsForAMatchingTableOutsideThePublication(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Table: "*.outbox", DDL: []string{outboxInSchema("a")}})
	s.WriteTo("a.outbox", "a", 3)
	s.Run()
	s.Stop()
	s.Exec(outboxInSchema("late"))
	s.Expect(0, fixture.Reply{"stored": 3}, "verify")
	s.WriteTo("late.outbox", "a", 2)
	s.Expect(3, fixture.Reply{"balanced": false}, "verify")
	_, stdout, _ := s.Do("verify", "--json")
	harness.Says(t, "verify", stdout, "late.outbox")
}

// A rewritten table looks empty to a snapshot that was taken before the rewrite committed.
func TestComparisonBesideARewriteSeesAllRows(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		command        []string
		code, messages int
	}{
		"verify": {[]string{"verify", "--since=1h"}, 3, 2},
		"repair": {[]string{"repair", "--yes"}, 0, 5},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fixture.NewScene(t, harness.Config{Table: "*.outbox", DDL: []string{outboxInSchema("a"), outboxInSchema("b")}})
			s.Exec(`SET search_path = b`)
			s.WriteTo("a.outbox", "a", 2)
			s.Run()
			s.LoseSlot(3)
			s.MustDo("slot", "create")

			s.Exec(`BEGIN; ALTER TABLE outbox ALTER topic TYPE varchar(80)`)
			command := s.StartCommand(c.command...)
			s.Await(`EXISTS (SELECT FROM pg_locks WHERE NOT granted AND locktype = 'relation' AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))`)
			s.Exec(`COMMIT`)
			harness.Exits(t, command, c.code)
			if got := s.Count(); got != c.messages {
				t.Errorf("the stream has %d messages, want %d", got, c.messages)
			}
		})
	}
}

func TestConfirmDelayDoesNotHideConfirmedEvents(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.CreatedAt = "now() - interval '2 h'"
	s.Deliver(5)
	s.Stop()
	s.Start("--confirm-delay=130s")
	s.CreatedAt = "now()"
	s.Write(1)
	s.WaitCount(6)
	s.Must(s.Stream().DeleteMsg(t.Context(), 3))

	s.Expect(3, fixture.Reply{"missing": 1, "balanced": false}, "verify", "--wait=200ms")
	s.Expect(0, fixture.Reply{"rows": 4}, "outbox", "prune", "--older-than=1h", "--wait=200ms")
	fixture.ExpectKept(t, s.World, fixture.EventID(3), fixture.EventID(6))
}

// A change of the publication's owner ends the slot rule for events that were delivered without receipts.
func TestUnknownNamesItsCause(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Stream: harness.LimitMessages(1)}) // so two of the three messages are gone
	role, as := fixture.LeastRole(t, s.World)                                  // it may not write the ledger, so its relay leaves no receipts
	s.DeliverUnrecorded(3, as)
	s.Stop()
	s.Exec(`ALTER PUBLICATION ` + s.Publication + ` OWNER TO ` + role)
	harness.Says(t, "verify", harness.Answer(s.World, "verify"), "predates the ledger", "the publication was altered", "duplicate")
}

// Without a commit, PostgreSQL flushes its WAL every 15 s, which is longer than verify waits by default.
func TestVerifyOnAnIdleServer(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	s := fixture.NewScene(t, harness.Config{Postgres: harness.OwnPostgres(t, map[string]string{"autovacuum": "off"})})
	s.Exec(`CREATE TABLE other (n int)`)
	s.Deliver(3, fixture.NoAudit)
	open := harness.Connect(t, s.World)
	write := func(statement string) {
		_, err := open.Exec(t.Context(), statement)
		s.Must(err)
	}
	write(`BEGIN; INSERT INTO other VALUES (1)`)
	s.WriteUnpublished(2) // the open transaction is older, so the slot's xmin says nothing about these rows
	s.WaitConfirmed()
	// A new leader still commits for a while. A flush that was long in coming is the periodic one.
	sandbox.WaitFor(t, 4*harness.Limit, "the server is idle", func() (bool, error) {
		began := time.Now()
		write(`INSERT INTO other VALUES (2)`)
		s.Await(`pg_current_wal_flush_lsn() >= $1::text::pg_lsn`, s.Text(`pg_current_wal_insert_lsn()`))
		return time.Since(began) > 11*time.Second, nil
	})
	write(`INSERT INTO other VALUES (3)`)
	s.Expect(3, fixture.Reply{"missing": 2, "waiting": 0}, "verify")
}
