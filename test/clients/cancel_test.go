package clients

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
)

func TestCancellationEndsServe(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	cancellations(newSite(t, python(t, "testdata/cancelled.py")))
}

// The program cancels a busy serve again and again, and exits if each call has ended and left no task.
func cancellations(s *site) {
	s.publish(fixture.EventIDs(1, 2000)...)
	// Without a limit, an event that a cancellation has left unanswered delays no other.
	_, err := s.JS.CreateConsumer(s.T.Context(), "OUTBOX", jetstream.ConsumerConfig{Durable: "shipping", MaxAckPending: -1})
	s.Must(err)
	replica := s.replica()
	s.awaitLines(replica, "serve has ended", 40)
	if code := s.exitCode(replica); code != 0 {
		s.T.Errorf("exit code %d", code)
	}
}
