package evidence

import (
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// holdAfterTheTable starts verify, and holds it at its first request to NATS after it has locked the table.
func holdAfterTheTable(s *fixture.Scene, command ...string) *harness.Relay {
	s.T.Helper()
	var locked atomic.Bool
	inSnapshot := fixture.AfterLock()
	s.PGProxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		if inSnapshot(m) {
			locked.Store(true)
		}
		return sandbox.Forward
	})
	hook, held := sandbox.HoldFirst(func(m sandbox.NATSMessage) bool { return locked.Load() && m.ToServer && m.Subject != "" })
	s.NATSProxy.OnNATS(hook)
	verify := s.StartCommand(command...)
	s.AwaitHold(held)
	return verify
}

func TestVerifyReleasesItsSnapshot(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"plain", "with an inbox", "without a slot"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "plain")
			s := fixture.NewScene(t, harness.Config{})
			s.Exec(`CREATE TABLE other (n int)`)
			s.Deliver(3, fixture.NoAudit)
			s.WriteUnpublished(2)
			s.WaitConfirmed()
			s.Stop()
			command := []string{"verify", "--json"}
			switch name {
			case "with an inbox":
				s.Exec(inbox.DDL())
				_, err := s.Stream().CreateConsumer(t.Context(), inbox.ConsumerConfig("billing"))
				s.Must(err)
				command = append(command, "--inbox-url", s.Database, "--consumer=billing")
			case "without a slot":
				s.LoseSlot(0)
			}

			verify := holdAfterTheTable(s, command...)
			s.Exec(`SET lock_timeout = '1s'`)
			s.Exec(`CREATE INDEX CONCURRENTLY ON other (n)`) // it waits for every older snapshot
			s.Exec(`BEGIN; LOCK outbox NOWAIT; COMMIT`)
			s.NATSProxy.Release()
			s.EndsWith(verify, 3, `"missing": 2`, `"stored": 3`)
		})
	}
}

// A row is deleted after verify has read it, so verify starts again and finds nothing wrong. If the row's event was
// missing, a warning is the only trace of the loss. If it was delivered, the deletion is what retention does every day.
func TestVerifyWarnsIfItMayForgetAMissingEvent(t *testing.T) {
	t.Parallel()
	for name, missing := range map[string]int{"missing": 1, "expired": 0} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "missing" {
				sandbox.Raced(t)
			} else {
				sandbox.Long(t)
			}
			s := fixture.NewScene(t, harness.Config{Stream: harness.AsInterest})
			s.Deliver(3, fixture.NoAudit)
			s.WriteUnpublished(missing)
			s.WaitConfirmed()
			s.Stop()
			newest := 3 + missing

			verify := holdAfterTheTable(s, "verify")
			s.Exec(`DELETE FROM outbox WHERE ` + fixture.WhereEvent("=", newest))
			s.NATSProxy.Release()
			s.EndsWith(verify, 0, "starting again, and keeping the snapshot")
			warnings := harness.Lines(verify.Log(), "level=WARN")
			named := harness.Lines(verify.Log(), "level=WARN", "code=events_vanished", "events=1 ", fixture.EventID(newest))
			if warnings != missing || named != missing {
				t.Errorf("%d warnings, of which %d name the event, want %d:\n%s", warnings, named, missing, verify.Log())
			}
		})
	}
}

// verifyBeside compares, and calls change when the table is read and the evidence is not. It returns how often the
// table was read, and the log. No relay may run, so that the comparison waits for one.
func verifyBeside(s *fixture.Scene, database string, change func()) (report *balance.Report, reads int, log string) {
	s.T.Helper()
	s.Exec(`CREATE TABLE unconfirmed ()`)
	subject, err := outbox.ParseTemplate(s.Subject("{topic}"))
	s.Must(err)
	changed := false
	var logged strings.Builder
	report, err = balance.Compare(s.T.Context(), balance.Config{
		Config: servers.Logging(servers.Config{
			DatabaseURL: database, NATS: stream.ConnConfig{URL: s.NC.ConnectedUrl()}, Stream: s.StreamName, Subject: subject,
			Slot: slot.Config{
				Slot: s.Slot, Publication: s.Publication, Tables: []outbox.Table{{Schema: "public", Name: "outbox"}},
				Layout: outbox.Layout{Subject: subject},
			},
		}, slog.New(slog.NewTextHandler(&logged, nil))),
		Wait: sandbox.Stretch(2 * harness.Limit),
		Progress: func(doing string, done, _ uint64) {
			switch {
			case doing == "reading the table" && done == 0:
				reads++
			case doing == "waiting for the relay" && !changed:
				changed = true
				change()
			}
		},
	})
	s.Must(err)
	if !changed {
		s.T.Fatal("the comparison has not waited for a relay, so nothing was changed beside it")
	}
	return report, reads, logged.String()
}

// The events 1 to 150 have expired, and 151 and 152 are missing. The partition outbox_b has 1 to 50.
func TestVerifyKeepsItsVerdicts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		statement               string
		pooled                  bool
		reads, expired, missing int
	}{
		"an insert":                {`INSERT INTO outbox VALUES (gen_random_uuid(), 'a', '{}', now())`, false, 1, 150, 2},
		"delivered rows updated":   {`UPDATE outbox SET payload = '{}' WHERE ` + fixture.WhereEvent("<=", 150), false, 1, 150, 2},
		"delivered rows deleted":   {`DELETE FROM outbox WHERE ` + fixture.WhereEvent("<=", 150), false, 1, 150, 2},
		"their partition dropped":  {`DROP TABLE outbox_b`, false, 1, 150, 2},
		"a column added":           {fixture.AddColumn, false, 1, 150, 2},
		"a column added, pooled":   {fixture.AddColumn, true, 1, 150, 2},
		"a missing row updated":    {`UPDATE outbox SET created_at = created_at WHERE ` + fixture.WhereEvent("=", 151), false, 2, 150, 2},
		"a missing row deleted":    {`DELETE FROM outbox WHERE ` + fixture.WhereEvent("=", 151), false, 2, 150, 1},
		"the rows moved":           {`VACUUM FULL outbox`, false, 2, 150, 2},
		"the rows rewritten":       {`ALTER TABLE outbox ADD token uuid DEFAULT gen_random_uuid()`, false, 2, 150, 2},
		"a column dropped, pooled": {`ALTER TABLE outbox DROP headers`, true, 2, 150, 2},
		"a column dropped":         {`ALTER TABLE outbox DROP headers`, false, 2, 150, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fixture.NewScene(t, harness.Config{Stream: harness.AsInterest, DDL: append(fixture.OutboxByTopic(), `ALTER TABLE outbox ADD headers jsonb`)})
			s.WriteTo("outbox", "b", 50)
			s.Deliver(100, fixture.NoAudit)
			unpublished(s, func() { s.Write(2) })
			s.Stop()
			database := s.Database
			if c.pooled {
				database = sandbox.Pooled(t, database)
			}
			report, reads, log := verifyBeside(s, database, func() {
				s.Exec(`SET lock_timeout = '1s'`)
				s.Exec(c.statement)
				s.Run(fixture.NoAudit)
			})
			got := fmt.Sprint(reads, report.Count(balance.Expired), report.Count(balance.Missing), report.Count(balance.Unknown))
			if want := fmt.Sprint(c.reads, c.expired, c.missing, 0); got != want {
				t.Errorf("reads, and expired, missing and unknown events: %s, want %s", got, want)
			}
			if named := len(report.ExamplesOf(balance.Missing)); named != c.missing {
				t.Errorf("%d missing events are named", named)
			}
			if restarts := c.reads - 1; harness.Lines(log, "code=events_vanished", "events=2 ") != restarts {
				t.Errorf("the log after %d restarts: %s", restarts, log)
			}
		})
	}
}

// Retention drops a partition that verify has read, and the leader lets its receipts expire before verify reads them.
// The stream keeps no message, so nothing shows any more that those events were delivered.
func TestVerifyBesideRetention(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const old = 150 // more than verify reads as examples
	s := twoPartitions(t)
	deliverBeforeAudit(s, old)
	s.SealSegment()
	s.CreatedAt = "now()"
	s.Deliver(2)
	s.SealSegment()
	s.Stop()
	report, reads, log := verifyBeside(s, s.Database, func() {
		s.Run(fixture.AuditOften)
		s.Expect(0, fixture.Reply{"partitions": []string{"public.half"}}, "outbox", "prune", "--older-than="+(24*time.Hour).String())
		awaitEntries(s, 2)
	})
	if !report.Balanced() || reads != 2 || report.Count(balance.Expired) != 2 {
		t.Errorf("after %d reads: %d unknown, and %v", reads, report.Count(balance.Unknown), report.Counts)
	}
	if log != "" {
		t.Errorf("retention has caused a false alarm: %s", log)
	}
}
