package main

import (
	"context"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// A doubted message is a hole only if it is gone, even if the same id was stored again in its place.
func TestDoubtedMessageIsReadAgain(t *testing.T) {
	t.Parallel()
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), sandbox.Stretch(settleLimit))
	defer cancel()
	w := &world{broker: &broker{url: sandbox.JetStream(t).URL()}, out: &story{w: t.Output()}}
	nc, err := nats.Connect(w.broker.url, nats.Timeout(settleLimit))
	check(nc, err)
	defer nc.Close()
	js, err := jetstream.New(nc)
	check(js, err)
	c, msg := &streamCopy{world: w}, foreignMessage(ownSubject)
	for holes := range 2 {
		check(js.CreateStream(ctx, jetstream.StreamConfig{Name: streamName, Subjects: []string{ownSubject}}))
		check(js.PublishMsg(ctx, msg))
		consumer, err := js.CreateConsumer(ctx, streamName, jetstream.ConsumerConfig{Durable: "copy"})
		check(consumer, err)
		m, err := consumer.Next()
		check(m, err)
		check(m, c.take(m))
		c.doubtLast()
		if c.checkDoubted(ctx); len(c.holes) != holes {
			t.Errorf("%q, want %d holes", c.holes, holes)
		}
		check(nil, js.DeleteStream(ctx, streamName))
	}
}
