package main

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// The subjects of foreign messages.
const (
	ownSubject   = "outbox.foreign" // among the relays'
	otherSubject = "other.foreign"
)

func foreignMessage(subject string) *nats.Msg {
	return &nats.Msg{Subject: subject, Header: nats.Header{foreignHeader: {"yes"}, jetstream.MsgIDHeader: {uuid.NewString()}}}
}

// neighbour publishes 200 messages a second on another subject of the stream.
func (w *world) neighbour(ctx context.Context) (stop func(), err error) {
	nc, err := w.connect(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	all.Go(func() {
		for tick := time.Tick(5 * time.Millisecond); ctx.Err() == nil; <-tick {
			_ = nc.PublishMsg(foreignMessage(otherSubject)) // NATS may be unreachable
		}
	})
	return func() { cancel(); nc.Close(); all.Wait() }, nil
}

// foreigner publishes under the relays' prefix now and then, although only they should do that.
func (w *world) foreigner(ctx context.Context, seed uint64) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	rng := rand.New(rand.NewPCG(seed, 99)) //nolint:gosec // repeatable on purpose
	all.Go(func() {
		for sleep(ctx, between(rng, 50*time.Millisecond, time.Second)) {
			_ = w.publishForeign(ctx) // NATS may be unreachable
		}
	})
	return func() { cancel(); all.Wait() }
}

// publishForeign stores a message that comes from no relay.
func (w *world) publishForeign(ctx context.Context) error {
	return w.withNATS(ctx, func(ctx context.Context, nc *nats.Conn) error {
		_, err := nc.RequestMsgWithContext(ctx, foreignMessage(ownSubject))
		return err
	})
}

// foreignFaults need a foreign writer.
func foreignFaults() []fault {
	return []fault{{
		name: "leader overtaken by a foreign message, then killed", foreign: true, deadly: true,
		do: func(ctx context.Context, w *world, _ *load, rng *rand.Rand) error {
			return w.withLeader(ctx, func(m *member) error { return w.overtake(ctx, rng, m) })
		},
	}}
}

// appended ends the reply subject of a message in the middle of a batch.
const appended = ".1.$FI"

// followed reports whether a publish is in the middle of a batch of either kind.
func followed(msg sandbox.NATSMessage) bool {
	body := string(msg.Body)
	return strings.HasSuffix(msg.Reply, appended) || strings.Contains(body, "Nats-Batch-Id") && !strings.Contains(body, "Nats-Batch-Commit")
}

// overtake stores a foreign message in the place of the leader's next event, while more events follow that
// one. JetStream refuses the first event, and without batches it then accepts the second one. The leader is
// killed before it learns of this.
func (w *world) overtake(ctx context.Context, rng *rand.Rand, m *member) error {
	const settled = 10 // a new epoch first has only one message in flight
	var published, place atomic.Int64
	var free atomic.Bool // the held events may pass, but no answer
	m.natsProxy.OnNATS(func(msg sandbox.NATSMessage) sandbox.Action {
		switch {
		case sandbox.IsPublish(msg):
			// If the stream takes batches, nothing follows an event that is published alone.
			n := published.Add(1)
			if n >= settled && (w.single || followed(msg)) && place.CompareAndSwap(0, n) {
				return sandbox.Hold
			}
		case free.Load() && strings.HasSuffix(msg.Op, "MSG"): // no answer of any kind
			return sandbox.Drop
		}
		return sandbox.Forward
	})
	held := func() (bool, error) { return place.Load() > 0 && published.Load() > place.Load(), nil }
	if err := sandbox.Until(ctx, stepLimit, "two events are in flight", held); err != nil {
		w.out.say("  (not reached)")
	}
	for w.publishForeign(ctx) != nil && sleep(ctx, pollEvery) {
	}
	free.Store(true)
	m.natsProxy.Release()
	sleep(ctx, between(rng, 50*time.Millisecond, 300*time.Millisecond))
	if err := m.kill(); err != nil {
		return err
	}
	return w.resumeBeforeRows(ctx, rng, m)
}

// resumeBeforeRows starts a killed relay again. It holds the first transaction for the next leader until that leader
// has read the end of the stream, so that the leader compares the rows with the ids in the stream one by one.
func (w *world) resumeBeforeRows(ctx context.Context, rng *rand.Rand, killed *member) error {
	var held [2]<-chan struct{}
	for i, m := range w.relays {
		held[i] = holdPg(m, func(msg sandbox.PgMessage) bool { return msg.Pgoutput == 'B' })
	}
	defer func() {
		for _, m := range w.relays {
			m.onPg(nil)
			m.pgProxy.Release()
		}
	}()
	if err := killed.start(ctx); err != nil {
		return err
	}
	limit := time.NewTimer(stepLimit)
	defer limit.Stop()
	select {
	case <-held[0]:
	case <-held[1]:
	case <-limit.C:
		w.out.say("  (no rows came)")
	}
	sleep(ctx, between(rng, 300*time.Millisecond, 600*time.Millisecond))
	return nil
}
