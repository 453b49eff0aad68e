package test

import (
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
)

// A reader who follows docs/production.md gets no warning from doctor.
func TestProductionChecklist(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, choices := range map[string]checklist{"a cluster": {cluster: true}, "a single server": {}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := followChecklist(t, choices)
			p.judge(aftermath{})
			p.openChecklist("Check")
			p.succeeds(p.next("relay doctor"))
			p.succeeds(p.next("relay status") + " --relay=") // as on another host than the leader's

			// Serve only logs it if the page's age does not fit the stream's.
			consumer, err := p.stream().Consumer(t.Context(), "shipping")
			p.must(err)
			_, err = inbox.Prune(t.Context(), inbox.PruneConfig{
				DB: p.inbox, Name: "shipping", Stream: p.stream(), Consumer: consumer, OlderThan: p.pruneAge,
			})
			p.must(err)

			p.exec("SELECT pg_create_physical_replication_slot('standby')")
			if got := p.warnings(); slices.Contains(got, "slot_without_failover") {
				t.Errorf("with a standby, doctor warns of %v", got)
			}
		})
	}
}

// NATS has a newer format of the subjects of acks, with a domain and an account, which is to become its default.
func TestChecklistAllowsTheNewerAckSubject(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := followChecklist(t, checklist{features: []string{server.FeatureFlagJsAckFormatV2}})
	p.more(20)
	p.stopWriters()
	p.awaitAcks()

	witness, err := p.stream().CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "witness"})
	p.must(err)
	m, err := witness.Next()
	p.must(err)
	if strings.HasPrefix(m.Reply(), "$JS.ACK.OUTBOX.") {
		t.Errorf("the server uses the older format: %s", m.Reply())
	}
}
