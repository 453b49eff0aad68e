package main

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// past is what a service has left behind before its program starts. It has recorded no pruning.
type past struct {
	name           string
	hasAck, hasIDs bool
}

func eachPast(t *testing.T, play func(*testing.T, past)) {
	t.Helper()
	for _, p := range []past{
		{name: "new"},
		{name: "has pruned all ids", hasAck: true},
		{name: "has ids and a new JetStream consumer", hasIDs: true},
	} {
		t.Run(p.name, func(t *testing.T) {
			t.Parallel()
			play(t, p)
		})
	}
}

func (p past) isNew() bool { return !p.hasAck && !p.hasIDs }

const (
	insertOldID = `INSERT INTO processed_events (consumer, event_id) VALUES ($1, 'old')`
	neverPruned = `SELECT consumer FROM inbox_horizons WHERE pruned_before IS NULL`
)

// ackOneEvent leaves a JetStream consumer with an ack for which the database has no id.
func (s *shop) ackOneEvent(t *testing.T, name string) {
	t.Helper()
	consumer, err := s.JS.CreateConsumer(t.Context(), "OUTBOX", jetstream.ConsumerConfig{Durable: name})
	check(t, err)
	s.Exec(insertEvent, "order.placed", nil, nil, `{"id": "pruned"}`)
	m, err := consumer.Next(jetstream.FetchMaxWait(sandbox.Stretch(harness.Limit)))
	check(t, err)
	check(t, m.DoubleAck(t.Context()))
}

// If a service that has pruned said that it never has, verify would count its old events as lost.
func TestManualRegistersOnlyANewService(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	eachPast(t, func(t *testing.T, p past) {
		r := followManual(t)
		if p.hasAck {
			r.ackOneEvent(t, "shipping")
		}
		if p.hasIDs {
			r.execInbox(insertOldID, "shipping")
		}
		r.startReplica()
		r.place()
		r.expectEffects()
		if registered := len(column(t, r.inbox, neverPruned)) > 0; registered != p.isNew() {
			t.Errorf("the service says that it has never pruned: %t", registered)
		}
	})
}

// A service that has recorded its pruning keeps that record, even if it has no id left and gets a new JetStream consumer.
func TestRegistrationKeepsARecordedHorizon(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	r := followManual(t)
	r.ackOneEvent(t, "shipping")
	r.execInbox(strings.ReplaceAll(r.manual.block(t, "DELETE FROM processed_events"), "11 days", "0 days"))
	r.execInbox(readRecipe(t, r.manual).register)
	r.expectVerdict(0, counts{"pruned": 1})
}
