package main

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// lateFaults deliver messages of a former leader when another relay leads. JetStream must refuse them (I7).
func lateFaults() []fault {
	return []fault{
		{
			name: "publishes arrive when the leader was replaced", freezes: true,
			do: func(ctx context.Context, w *world, _ *load, rng *rand.Rand) error {
				return w.withLeader(ctx, func(m *member) error { return w.arriveLate(ctx, rng, m) })
			},
		},
		{
			name: "publishes arrive while the next leader resumes", deadly: true,
			do: func(ctx context.Context, w *world, _ *load, rng *rand.Rand) error {
				return w.withLeader(ctx, func(m *member) error { return w.arriveInBetween(ctx, rng, m) })
			},
		},
	}
}

// arriveLate holds the leader's messages and freezes the leader. It releases the messages when the
// next leader has stored events.
func (w *world) arriveLate(ctx context.Context, rng *rand.Rand, m *member) error {
	next := w.other(m)
	held := holdNATS(m, sandbox.IsPublish)
	defer m.cut()
	w.awaitStep(ctx, held)
	if err := m.proc().Freeze(ctx); err != nil {
		return err
	}
	defer m.proc().Thaw() //nolint:errcheck // the process still exists
	stored := seenNATS(next, sandbox.Ack())
	defer next.natsProxy.OnNATS(nil)
	_, err := w.waitLeader(ctx, leadLimit, func(now *member) bool { return now == next })
	if err != nil {
		return err
	}
	w.awaitStep(ctx, stored)
	sleep(ctx, between(rng, 2*duplicateWindow, 6*duplicateWindow)) // JetStream has forgotten the ids
	m.natsProxy.Release()
	sleep(ctx, between(rng, 100*time.Millisecond, 500*time.Millisecond)) // until the messages arrive
	return nil
}

// arriveInBetween holds the leader's messages and kills the leader. It releases the messages when the next leader knows
// where the stream ends, before that leader reads the stream back.
func (w *world) arriveInBetween(ctx context.Context, rng *rand.Rand, m *member) error {
	next := w.other(m)
	held := holdNATS(m, sandbox.IsPublish)
	defer m.cut()
	w.awaitStep(ctx, held)
	asks := holdNATS(next, sandbox.IsTailRead)
	defer next.natsProxy.Release()
	defer next.natsProxy.OnNATS(nil)
	if err := m.proc().Kill(); err != nil { // the proxy still holds its messages
		return err
	}
	m.onPg(nil)
	m.pgProxy.Cut()
	w.awaitStep(ctx, asks)
	m.natsProxy.OnNATS(nil)
	m.natsProxy.Release()
	sleep(ctx, between(rng, 100*time.Millisecond, 500*time.Millisecond))
	next.natsProxy.Release()
	return m.start(ctx)
}

// awaitStep waits until a step is reached, and tells if that takes too long.
func (w *world) awaitStep(ctx context.Context, reached <-chan struct{}) {
	limit := time.NewTimer(stepLimit)
	defer limit.Stop()
	select {
	case <-reached:
	case <-limit.C:
		w.out.say("  (not reached)")
	case <-ctx.Done():
	}
}

// seenNATS closes the channel when a message that matches passes.
func seenNATS(m *member, is func(sandbox.NATSMessage) bool) <-chan struct{} {
	hook, seen := sandbox.HoldFirst(is)
	m.natsProxy.OnNATS(func(msg sandbox.NATSMessage) sandbox.Action {
		hook(msg)
		return sandbox.Forward
	})
	return seen
}
