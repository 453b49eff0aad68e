package harness

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// Window100ms is a duplicate window that hides no doubled event from a test.
func Window100ms(c *jetstream.StreamConfig) { c.Duplicates = 100 * time.Millisecond }

// Batched is a stream as relay stream create makes it, with a duplicate window that hides nothing.
func Batched(c *jetstream.StreamConfig) {
	Window100ms(c)
	c.AllowBatchPublish = true
}

// LimitMessages makes a stream keep n messages.
func LimitMessages(n int64) func(*jetstream.StreamConfig) {
	return func(c *jetstream.StreamConfig) { c.MaxMsgs = n }
}

// LimitAge makes a stream's messages expire almost at once.
func LimitAge(c *jetstream.StreamConfig) { c.MaxAge = 300 * time.Millisecond }

// LimitBySubject makes a stream keep one message of each subject.
func LimitBySubject(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = 1 }

// AsWorkQueue makes a stream remove each message at its ack.
func AsWorkQueue(c *jetstream.StreamConfig) { c.Retention = jetstream.WorkQueuePolicy }

// AsInterest makes a stream keep only the messages that a consumer waits for.
func AsInterest(c *jetstream.StreamConfig) { c.Retention = jetstream.InterestPolicy }

// Reconfigure changes the world's stream.
func Reconfigure(t *testing.T, w *World, change func(*jetstream.StreamConfig)) {
	t.Helper()
	cfg := w.Stream().CachedInfo().Config
	change(&cfg)
	if _, err := w.JS.UpdateStream(t.Context(), cfg); err != nil {
		t.Fatal(err)
	}
}
