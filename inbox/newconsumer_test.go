package inbox

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// denyConsumer answers the next requests for a consumer's state in place of NATS, as a member of a cluster does that has
// not created the consumer yet. It returns the number of all such requests.
func (m *consumerWorld) denyConsumer(times int64) *atomic.Int64 {
	const notFound = `{"error":{"code":404,"err_code":10014,"description":"consumer not found"}}`
	requests := &atomic.Int64{}
	m.natsProxy.OnNATS(func(msg sandbox.NATSMessage) sandbox.Action {
		isRequest := msg.ToServer && strings.HasPrefix(msg.Subject, "$JS.API.CONSUMER.INFO.")
		if !isRequest || requests.Add(1) > times {
			return sandbox.Forward
		}
		if err := m.nc.Publish(msg.Reply, []byte(notFound)); err != nil {
			m.t.Error(err)
		}
		return sandbox.Drop
	})
	return requests
}

// Another replica has just created the JetStream consumer. With the same settings, this replica's creation succeeds too.
func TestServeWaitsUntilTheClusterKnowsANewConsumer(t *testing.T) {
	t.Parallel()
	for name, configure := range map[string]func(*jetstream.ConsumerConfig){"same settings": nil, "other settings": quickAcks} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t)
			const denials = 3
			requests := m.denyConsumer(denials)
			m.publishMany(2, 1)
			ctx, stop := context.WithCancel(m.consumerContext())
			defer stop()
			stopAtLast := func(msg Message, _ Outcome) {
				if msg.ID == "e1" {
					stop()
				}
			}
			m.must(Serve(ctx, m.service(Service{
				ConfigureConsumer: configure, Config: Config{Observe: stopAtLast, Log: sandbox.Logger(t)},
			})))
			m.expectEffects("e0", "e1")
			if requests.Load() <= denials {
				t.Errorf("only %d requests have met the proxy", requests.Load())
			}
		})
	}
}

func TestRunEndsIfItsConsumerStaysUnknown(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		stopAfter time.Duration
		want      error
	}{
		"deleted":           {stopAfter: time.Minute, want: jetstream.ErrConsumerNotFound},
		"stopped meanwhile": {stopAfter: time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, stop := context.WithCancel(t.Context())
			defer time.AfterFunc(c.stopAfter, stop).Stop()
			deleted := answering{info: func() (*jetstream.ConsumerInfo, error) { return nil, jetstream.ErrConsumerNotFound }}
			err := Run(ctx, Config{Consumer: deleted, DB: otherDB{}, Name: "shipping", Handle: effect})
			if !errors.Is(err, c.want) {
				t.Errorf("%s: Run returns %v, want %v", name, err, c.want)
			}
		})
	}
}
