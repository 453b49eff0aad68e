package inbox

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// A session that ends while it waits for earlier events lets no worker have the later ones.
func TestEndOfASessionDoesNotResume(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, noRedelivery)
	m.publishMany(1, 1)
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	calls := &atomic.Int64{}
	m.start(Config{FirstPause: time.Hour, Handle: failing(set()), Observe: func(Message, Outcome) { calls.Add(1) }})
	waitCalls(t, calls, 1) // another process has the event

	log := &logBuffer{}
	r := sessionWithoutServers(Config{Log: log.logger()})
	r.consumer = consumer
	r.missedDelivery()
	ctx, end := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		r.resumeWhenComplete(ctx, time.Hour)
	}()
	log.wait(t, "delivered earlier and are not done")
	end()
	if <-ended; r.lanes.countPauses() == 0 {
		t.Error("the lanes were resumed")
	}
}

// answering is a consumer whose Info is a function, for tests on a fake clock.
type answering struct {
	jetstream.Consumer
	info func() (*jetstream.ConsumerInfo, error)
}

func (c answering) Info(context.Context) (*jetstream.ConsumerInfo, error) { return c.info() }

// The wait for earlier events has a limit, but only for time in which this process could have got them.
func TestWaitCountsOnlyObservedTime(t *testing.T) {
	t.Parallel()
	const patience, absence = 20 * time.Second, time.Hour
	oneMissing := func(pin string) (*jetstream.ConsumerInfo, error) {
		return &jetstream.ConsumerInfo{NumAckPending: 1, PriorityGroups: []jetstream.PriorityGroupState{{PinnedClientID: pin}}}, nil
	}
	for name, away := range map[string]func() (*jetstream.ConsumerInfo, error){
		"frozen":   func() (*jetstream.ConsumerInfo, error) { wait(nil, absence); return oneMissing("own") },
		"cut off":  func() (*jetstream.ConsumerInfo, error) { return nil, context.DeadlineExceeded },
		"replaced": func() (*jetstream.ConsumerInfo, error) { return oneMissing("other") },
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			r := sessionWithoutServers(Config{})
			r.consumer = answering{info: func() (*jetstream.ConsumerInfo, error) {
				if since := time.Since(began); since > 0 && since < absence {
					return away()
				}
				return oneMissing("own")
			}}
			r.pinPeriod.Store(&pinPeriod{pin: "own"})
			r.awaitUnacked(t.Context(), patience)
			if waited := time.Since(began) - absence; (waited - patience).Abs() > patience/4 {
				t.Errorf("%s: waited %s after its return", name, waited)
			}
		})
	}
}
