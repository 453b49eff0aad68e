package inbox

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// Messages that expire while the consumer is stopped are logged and recorded. With a filter that takes Config.Stream.
func TestRunReportsExpiredMessages(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for name, filter := range map[string]string{"all subjects": "", "a filter": "*.x"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.FilterSubject = filter })
			first := m.start(Config{Stream: m.stream})
			m.publishMany(2, 1)
			m.expect(2, 1)
			m.must(first.stop())
			maxAge := func(d time.Duration) {
				cfg := m.stream.CachedInfo().Config
				cfg.MaxAge = d
				_, err := m.js.UpdateStream(t.Context(), cfg)
				m.must(err)
			}
			maxAge(100 * time.Millisecond)
			for _, id := range []string{"x", "y", "z"} {
				m.publish(id, "", 0)
			}
			sandbox.WaitFor(t, limit, "the messages expire", func() (bool, error) { return m.count() == 0, nil })
			maxAge(time.Hour)
			m.publish("last", "", 0)
			cfg := Config{}
			if filter != "" {
				cfg.Stream = m.stream
			}
			second := m.start(cfg)
			second.log.wait(t, "messages=3 first_sequence=3 last_sequence=5")
			m.until(`SELECT array_agg(first_sequence || '-' || last_sequence) = '{3-5}' FROM inbox_expired`)
			if strings.Contains(first.log.String(), "have left the stream") {
				t.Error("the first one reports a loss")
			}
		})
	}
}
