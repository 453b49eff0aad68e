package inbox

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// The server copies its max_request_batch into each consumer.
func TestRunWithinRequestLimits(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, noRedelivery, func(c *jetstream.ConsumerConfig) { c.MaxRequestBatch, c.MaxRequestExpires = 3, 5*time.Second })
	m.publishMany(20, 2)
	m.start(Config{})
	m.expect(20, 2)
}

// One event in flight keeps the order among several processes without a pin.
func TestRunUnpinnedWithOneInFlight(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, shared, func(c *jetstream.ConsumerConfig) { c.MaxAckPending = 1 })
	m.start(Config{})
	m.start(Config{})
	m.publishMany(20, 1)
	m.expect(20, 1)
}

// Run works on each older server, on 2.10 after the change that its error names.
func TestRunOnOlderServers(t *testing.T) {
	t.Parallel()
	if len(sandbox.NATSBinaries()) == 0 {
		t.Skip("RELAY_TEST_NATS_SERVERS names no server")
	}
	for _, binary := range sandbox.NATSBinaries() {
		t.Run(filepath.Base(filepath.Dir(binary)), func(t *testing.T) {
			t.Parallel()
			server, err := sandbox.StartNATSProcess(t.Context(), sandbox.NATSConfig{Binary: binary})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { server.Close() })
			m := openConsumerWorldOn(t, server.Addr(), noRedelivery)
			if strings.HasPrefix(m.nc.ConnectedServerVersion(), "2.10.") {
				consumer, err := m.stream.Consumer(t.Context(), m.name)
				if err == nil {
					err = Run(t.Context(), Config{Consumer: consumer, DB: m.pool, Name: m.name, Handle: effect})
				}
				if !errors.Is(err, ErrConsumer) || !strings.Contains(err.Error(), "NATS 2.11") {
					t.Fatal(err)
				}
				cfg := ConsumerConfig(m.name)
				cfg.MaxAckPending = 1
				if _, err := m.stream.UpdateConsumer(t.Context(), cfg); err != nil {
					t.Fatal(err)
				}
			}
			m.publish("", "", 0) // a dead letter must free its place, too
			m.publishMany(10, 2)
			m.start(Config{})
			m.expect(10, 2)
		})
	}
}
