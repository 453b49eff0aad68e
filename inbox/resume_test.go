package inbox

import (
	"context"
	"sync/atomic"
	"testing"
	"time"
)

// A session that ends while it waits for earlier events lets no worker have the later ones.
func TestEndOfASessionDoesNotResume(t *testing.T) {
	t.Parallel()
	m := openMarket(t, noRedelivery)
	m.publishMany(1, 1)
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	calls := &atomic.Int64{}
	m.start(Config{FirstPause: time.Hour, Handle: failing(set()), Observe: func(Message, Outcome) { calls.Add(1) }})
	waitCalls(t, calls, 1) // another process has the event

	log := &logBuffer{}
	r := &runner{Consumer: consumer, Log: log.logger(), lanes: newLanes(), missed: make(chan struct{}, 1)}
	r.missedDelivery()
	ctx, end := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		r.resumeWhenComplete(ctx, time.Hour)
	}()
	log.wait(t, "delivered earlier and are not done")
	end()
	if <-ended; r.lanes.resume(0) == 0 {
		t.Error("the lanes were resumed")
	}
}
