package inbox

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

func withoutPayloads(c *jetstream.ConsumerConfig) { c.HeadersOnly = true }

func (m *consumerWorld) editConsumer(change func(*jetstream.ConsumerConfig)) {
	m.t.Helper()
	cfg := m.consumerConfig(m.name)
	change(&cfg)
	_, err := m.stream.UpdateConsumer(m.t.Context(), cfg)
	m.must(err)
}

// An operator turns headers_only on while the service runs. It stops, does not start, and has lost nothing afterwards.
func TestHeadersOnlyByAnEdit(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, quick)
	log := &logBuffer{}
	ctx, cancel := context.WithTimeout(m.consumerContext(), limit)
	defer cancel()
	ended := make(chan error, 1)
	serve := func() { ended <- Serve(ctx, m.service(Service{Config: Config{Log: log.logger()}})) }
	expectRefusal := func() {
		t.Helper()
		if err := <-ended; !errors.Is(err, ErrConsumer) || !strings.Contains(err.Error(), "headers_only") {
			t.Fatalf("Serve returns %v", err)
		}
	}
	go serve()
	log.wait(t, readyText)
	m.editConsumer(withoutPayloads)
	m.publishMany(4, 1)
	expectRefusal()
	serve()
	expectRefusal()
	m.untilRows("effects", 0)

	m.editConsumer(func(c *jetstream.ConsumerConfig) { c.HeadersOnly = false })
	m.deploy(Service{})
	m.expect(4, 1)
}

func TestHeadersOnlyOnPurpose(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openUndeployed(t)
	served := m.deploy(Service{ConfigureConsumer: withoutPayloads})
	m.publishNumbered(0, 1)
	m.expect(1, 1)
	m.must(served.stop())

	r := m.start(Config{})
	m.publishNumbered(1, 1)
	m.expect(2, 1)
	if served.log.count("headers_only") != 0 || r.log.count("headers_only") != 1 {
		t.Error("want a warning from Run, and none from Serve")
	}
}
