package inbox

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// The server copies its max_request_batch into each consumer.
func TestRunWithinRequestLimits(t *testing.T) {
	t.Parallel()
	m := openMarket(t, noRedelivery, func(c *jetstream.ConsumerConfig) { c.MaxRequestBatch, c.MaxRequestExpires = 3, 5*time.Second })
	m.publishMany(20, 2)
	m.start(Config{})
	m.expect(20, 2)
}

// One event in flight keeps the order among several processes without a pin.
func TestRunUnpinnedWithOneInFlight(t *testing.T) {
	t.Parallel()
	m := openMarket(t, shared, func(c *jetstream.ConsumerConfig) { c.MaxAckPending = 1 })
	m.start(Config{})
	m.start(Config{})
	m.publishMany(20, 1)
	m.expect(20, 1)
}
