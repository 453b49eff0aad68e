package evidence

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// asLongWorkQueue knows every id of a test.
func asLongWorkQueue(c *jetstream.StreamConfig) {
	c.Retention, c.Duplicates = jetstream.WorkQueuePolicy, time.Hour
}

// remaining returns the ids of a work queue's messages after a sequence.
func remaining(s *fixture.Scene, after uint64) (ids []string) {
	s.T.Helper()
	for sequence := after + 1; sequence <= s.LastSequence(); sequence++ {
		m, err := s.Stream().GetMsg(s.T.Context(), sequence)
		s.Must(err)
		ids = append(ids, m.Header.Get(jetstream.MsgIDHeader))
	}
	return ids
}

// exits5 checks that a relay ends for a reason, and has sent nothing. It returns the output.
func exits5(s *fixture.Scene, reason string, flags ...string) string {
	s.T.Helper()
	before, relay := s.LastSequence(), s.Start(flags...)
	if code := relay.Exit(); code != 5 || s.LastSequence() != before {
		s.T.Fatalf("exit %d after %d events, want 5 and none", code, s.LastSequence()-before)
	}
	harness.Says(s.T, "relay run", relay.Log(), reason)
	return relay.Log()
}

// paste pastes the statements of a refusal and its first command, and consents. It returns the command's output.
func paste(s *fixture.Scene, output string, flags ...string) string {
	s.T.Helper()
	for _, line := range regexp.MustCompile(`(?m)^\s*(in psql|try): (.*)$`).FindAllStringSubmatch(output, -1) {
		if line[1] == "in psql" {
			fixture.TypeInto(s.T, s.World, line[2])
			continue
		}
		command := fixture.WithoutPlaceholder(line[2])
		words := strings.Split(strings.TrimSpace(harness.Execute(s.T, ".", "sh", "-c", `printf '%s\n' `+command)), "\n")
		if words[1] == "run" { // the caller's next step
			return ""
		}
		_, out, errs := s.Do(slices.Concat(words[1:], []string{"--yes"}, flags)...)
		return out + errs
	}
	s.T.Fatalf("the refusal has no command:\n%s", output)
	return ""
}

// followFix pastes a fix that recreates the slot.
func followFix(s *fixture.Scene, output string, flags ...string) {
	s.T.Helper()
	harness.Says(s.T, "the fix", paste(s, output, flags...), "is made")
}

// resumes checks that a relay delivers again, and that the stream has the events in order.
func resumes(s *fixture.Scene, ids []string) {
	s.T.Helper()
	s.Deliver(1, fixture.Healing)
	s.ExpectIDs(append(ids, fixture.EventID(s.Written)))
}

// heals starts a relay, and checks that the stream then has every event once and in order, a new one included.
func heals(s *fixture.Scene, logged ...string) {
	s.T.Helper()
	s.Relay = s.Start(fixture.Healing)
	s.Relay.WaitLog("code=slot_repaired")
	s.Deliver(1)
	s.ExpectIDs(fixture.EventIDs(1, s.Written))
	harness.Says(s.T, "the log", s.Relay.Log(), logged...)
}

// predicts checks the beginning of doctor's answer to whether a failover would heal.
func predicts(s *fixture.Scene, answer string) {
	s.T.Helper()
	_, out, _ := s.Do("doctor", "--json")
	harness.Says(s.T, "doctor", out, "heal a failover? "+answer)
}

// healUntil starts a relay, and returns at a moment of its repair.
func healUntil(s *fixture.Scene, moment <-chan struct{}, flags ...string) *harness.Relay {
	s.T.Helper()
	relay := s.Start(append(flags, fixture.Healing)...)
	select {
	case <-moment:
	case <-relay.Done():
		s.T.Fatal("the relay has ended")
	case <-time.After(sandbox.Stretch(harness.Limit)):
		s.T.Fatal("the repair has not come that far")
	}
	return relay
}

// numberedScene has ids from a sequence.
func numberedScene(t *testing.T, pg *sandbox.Postgres, limits func(*jetstream.StreamConfig)) *fixture.Scene {
	t.Helper()
	return fixture.NewScene(t, harness.Config{Postgres: pg, Stream: limits, DDL: []string{
		`CREATE TABLE outbox (id bigserial PRIMARY KEY, topic text NOT NULL, payload text NOT NULL, created_at timestamptz DEFAULT now())`,
	}})
}

// writeNumbered inserts rows of different sizes in one statement, and returns their ids. The small ones fill earlier pages.
func writeNumbered(s *fixture.Scene, n int) (ids []string) {
	s.T.Helper()
	s.Must(s.Conn.QueryRow(s.T.Context(), `WITH new AS (INSERT INTO outbox (topic, payload)
		SELECT 'a', gen_random_uuid() || repeat('x', i * 7919 % 1800) FROM generate_series(1, $1::int) i RETURNING id)
		SELECT array_agg(id::text ORDER BY id) FROM new`, n).Scan(&ids))
	return ids
}
