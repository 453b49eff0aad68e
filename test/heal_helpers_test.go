package test

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// changeFor calls what stops and starts the server of several scenes.
func changeFor(t *testing.T, do func(context.Context) error, scenes ...*scene) {
	t.Helper()
	if err := do(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, s := range scenes {
		s.Conn = connect(t, s.World)
	}
}

// asLongWorkQueue knows every id of a test.
func asLongWorkQueue(c *jetstream.StreamConfig) {
	c.Retention, c.Duplicates = jetstream.WorkQueuePolicy, time.Hour
}

// remaining returns the ids of a work queue's messages after a sequence.
func (s *scene) remaining(after uint64) (ids []string) {
	s.t.Helper()
	for sequence := after + 1; sequence <= s.lastSequence(); sequence++ {
		m, err := s.Stream().GetMsg(s.t.Context(), sequence)
		s.must(err)
		ids = append(ids, m.Header.Get(jetstream.MsgIDHeader))
	}
	return ids
}

// exits5 checks that a relay ends for a reason, and has sent nothing. It returns the output.
func (s *scene) exits5(reason string, flags ...string) string {
	s.t.Helper()
	before, relay := s.lastSequence(), s.Start(flags...)
	if code := relay.Exit(); code != 5 || s.lastSequence() != before {
		s.t.Fatalf("exit %d after %d events, want 5 and none", code, s.lastSequence()-before)
	}
	says(s.t, "relay run", relay.Log(), reason)
	return relay.Log()
}

// paste pastes the statements of a refusal and its first command, and consents. It returns the command's output.
func (s *scene) paste(output string, flags ...string) string {
	s.t.Helper()
	for _, line := range regexp.MustCompile(`(?m)^\s*(in psql|try): (.*)$`).FindAllStringSubmatch(output, -1) {
		if line[1] == "in psql" {
			typeInto(s.t, s.World, line[2])
			continue
		}
		command := withoutPlaceholder(line[2])
		words := strings.Split(strings.TrimSpace(execute(s.t, ".", "sh", "-c", `printf '%s\n' `+command)), "\n")
		if words[1] == "run" { // the caller's next step
			return ""
		}
		_, out, errs := s.Do(slices.Concat(words[1:], []string{"--yes"}, flags)...)
		return out + errs
	}
	s.t.Fatalf("the refusal has no command:\n%s", output)
	return ""
}

// followFix pastes a fix that recreates the slot.
func (s *scene) followFix(output string, flags ...string) {
	s.t.Helper()
	says(s.t, "the fix", s.paste(output, flags...), "is made")
}

// resumes checks that a relay delivers again, and that the stream has the events in order.
func (s *scene) resumes(ids []string) {
	s.t.Helper()
	s.deliver(1, healing)
	s.ExpectIDs(append(ids, eventID(s.written)))
}

const healing = "--on-slot-lost=repair"

// heals starts a relay, and checks that the stream then has every event once and in order, a new one included.
func (s *scene) heals(logged ...string) {
	s.t.Helper()
	s.relay = s.Start(healing)
	s.relay.WaitLog("code=slot_repaired")
	s.deliver(1)
	s.ExpectIDs(eventIDs(1, s.written))
	says(s.t, "the log", s.relay.Log(), logged...)
}

// predicts checks the beginning of doctor's answer to whether a failover would heal.
func (s *scene) predicts(answer string) {
	s.t.Helper()
	_, out, _ := s.Do("doctor", "--json")
	says(s.t, "doctor", out, "heal a failover? "+answer)
}

// healUntil starts a relay, and returns at a moment of its repair.
func (s *scene) healUntil(moment <-chan struct{}, flags ...string) *harness.Relay {
	s.t.Helper()
	relay := s.Start(append(flags, healing)...)
	select {
	case <-moment:
	case <-relay.Done():
		s.t.Fatal("the relay has ended")
	case <-time.After(sandbox.Stretch(harness.Limit)):
		s.t.Fatal("the repair has not come that far")
	}
	return relay
}

// numberedScene has ids from a sequence.
func numberedScene(t *testing.T, pg *sandbox.Postgres, limits func(*jetstream.StreamConfig)) *scene {
	t.Helper()
	return newScene(t, harness.Config{Postgres: pg, Stream: limits, DDL: []string{
		`CREATE TABLE outbox (id bigserial PRIMARY KEY, topic text NOT NULL, payload text NOT NULL, created_at timestamptz DEFAULT now())`,
	}})
}

// writeNumbered inserts rows of different sizes in one statement, and returns their ids. The small ones fill earlier pages.
func (s *scene) writeNumbered(n int) (ids []string) {
	s.t.Helper()
	s.must(s.Conn.QueryRow(s.t.Context(), `WITH new AS (INSERT INTO outbox (topic, payload)
		SELECT 'a', gen_random_uuid() || repeat('x', i * 7919 % 1800) FROM generate_series(1, $1::int) i RETURNING id)
		SELECT array_agg(id::text ORDER BY id) FROM new`, n).Scan(&ids))
	return ids
}

// resumesShort starts a relay whose audit does not get to its first turn, and waits until it has caught up.
func (s *scene) resumesShort() {
	s.t.Helper()
	s.relay = s.Start(healing, "--audit-sweep-rate=1kB")
	s.relay.WaitLog("compared=window")
	s.relay.WaitLog("msg=leading")
	s.WaitConfirmed()
}

// expectOnce checks by the stream alone that it has every event once, and which ones come last.
func (s *scene) expectOnce(last ...int) {
	s.t.Helper()
	if got := s.lastSequence(); got != uint64(s.written) {
		s.t.Fatalf("the stream has stored %d messages for %d events", got, s.written)
	}
	for i, event := range last {
		m, err := s.Stream().GetMsg(s.t.Context(), uint64(s.written-len(last)+1+i))
		s.must(err)
		if got := m.Header.Get("Nats-Msg-Id"); got != eventID(event) {
			s.t.Errorf("sequence %d has %s, want event %d", m.Sequence, got, event)
		}
	}
}
