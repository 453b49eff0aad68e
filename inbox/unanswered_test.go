package inbox

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// A replica takes a quiet subject over while it cannot read the history. It waits, and then reports only a real loss.
func TestFirstLookWaitsForTheHistory(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for name, want := range map[string]string{"nothing was missed": "", "a message was missed": "4-4"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m, first := openQuietConsumerWorld(t)
			m.must(first.stop())
			r, from := m.idleSession()
			_, err := r.saveHistory(t.Context(), observation{first: from.info, last: from.info, caughtUp: 3})
			m.must(err)
			if want != "" {
				m.publish("missed", "", 0)
				m.publishOther()
			}
			m.exec(`ALTER TABLE inbox_consumers RENAME TO unreadable`)
			log := &logBuffer{}
			r.Log = log.logger()
			defer r.repeats.flush()
			looked := make(chan struct{})
			go func() {
				defer close(looked)
				r.newExpiryWatch(t.Context(), from)
			}()
			sandbox.WaitFor(t, limit, "the look fails twice", func() (bool, error) {
				return log.count("could not be read") > 1 || ended(looked), nil
			})
			if ended(looked) {
				t.Error("the first look has ended without the history, so a pull request follows")
			}
			m.exec(`ALTER TABLE unreadable RENAME TO inbox_consumers`)
			<-looked
			m.until(`SELECT coalesce(string_agg(first_sequence || '-' || last_sequence, ','), '') = '` + want + `' FROM inbox_expired`)
		})
	}
}

// timesOut is a consumer about which JetStream does not answer while silent is positive. Each question lowers that.
type timesOut struct {
	jetstream.Consumer
	silent *atomic.Int64
}

func (c timesOut) Info(ctx context.Context) (*jetstream.ConsumerInfo, error) {
	if c.silent.Add(-1) >= 0 {
		return nil, nats.ErrTimeout
	}
	return c.Consumer.Info(ctx)
}

// A newer replica adds a filter, and JetStream does not answer when this one's deliveries jump for the first time.
func TestJumpWaitsForAnAnswer(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	silent := &atomic.Int64{}
	log := &logBuffer{}
	ctx, stop := context.WithCancel(m.consumerContext())
	defer stop()
	done := make(chan error, 1)
	go func() {
		done <- Run(ctx, Config{Consumer: timesOut{consumer, silent}, DB: m.pool, Name: m.name, Handle: effect, Log: log.logger()})
	}()
	m.publishNumbered(0, 1)
	m.expect(1, 1)

	silent.Store(3)
	m.setFilter("*.x")
	m.publishOther()
	m.publishNumbered(1, 1)
	m.expect(2, 1)
	stop()
	m.must(<-done)
	if strings.Contains(log.String(), "left the stream") {
		t.Errorf("the messages that the filter skips count as expired:\n%s", log)
	}
}
