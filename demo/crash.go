package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// step is a moment at which a relay can be killed. The demo's proxies stop the relay there: the relay has no hooks.
type step struct {
	name  string // the value of --crash
	title string // completes "relay 1 was killed, ..."
	left  string // tells what the relay leaves behind, and who continues with it

	// arm makes the relay stop at the step from now on. The func that it returns waits until the relay has come there.
	arm func(ctx context.Context, w *world) (reached, error)

	storing bool // the relay continues to store events at this step: the demo waits for some before the kill
	term    bool // the relay is asked to stop before it is killed
	second  bool // only a second relay comes here: the first one is killed at the default step
	standby bool // PostgreSQL has a standby and fails over; no relay is killed

	// strike takes the slot, around n orders, and returns a relay that ends for that reason. Only disasters have it.
	strike func(d *demo, ctx context.Context, r *relay, n int) (*relay, error)
}

// subject names what the demo is about.
func (s step) subject() string {
	if s.strike != nil || s.standby {
		return s.title
	}
	return "a relay that is killed"
}

// reached waits until the relay has come to its step.
type reached func(ctx context.Context) error

const defaultStep = "acked"

// steps lists the moments at which --crash can kill a relay, along the path of an event.
func steps() []step {
	const inPostgres = "The slot keeps every event that is not confirmed: PostgreSQL sends them to the next relay."
	return []step{
		{
			name: "received", title: "after it had read events, before JetStream received any of them", arm: holdPublish,
			left: inPostgres,
		},
		{
			name: "transaction", arm: holdInsert,
			title: "in the middle of a transaction: the first event was stored, the next one not yet read",
			left:  "The confirmed LSN lies before this transaction: PostgreSQL sends the whole transaction again.",
		},
		{
			name: "published", title: "between the publish and JetStream's ack", arm: holdAck,
			left: "JetStream has stored these events, and nobody else knows it: PostgreSQL sends them again, to the next relay.",
		},
		{
			name: defaultStep, title: "between JetStream's ack and the confirmation to PostgreSQL", arm: holdConfirmation, storing: true,
			left: "JetStream has stored these events, and PostgreSQL does not know it: PostgreSQL sends them again, to the next relay.",
		},
		{
			name: "confirmed", title: "right after it had sent a confirmation to PostgreSQL", arm: watchConfirmation,
			left: "PostgreSQL does not send confirmed events again. " + inPostgres,
		},
		{
			name: "resuming", title: "while it read the end of the stream to learn what was stored", arm: holdTail, second: true,
			left: "It had not stored anything yet: nothing has changed since the first crash.",
		},
		{
			name: "draining", title: "after SIGTERM, while it waited for the last acks", arm: holdAck, term: true,
			left: "These events are not confirmed: PostgreSQL sends them again. The next relay finds out which of them are stored.",
		},
	}
}

func stepNamed(name string) (step, error) {
	all := slices.Concat(steps(), disasters(), []step{failover})
	for _, s := range all {
		if s.name == name {
			return s, nil
		}
	}
	return step{}, &usageError{text: fmt.Sprintf("--crash %q: choose one of %s", name, namesOf(all))}
}

func namesOf(steps []step) string {
	var names []string
	for _, s := range steps {
		names = append(names, s.name)
	}
	return strings.Join(names, ", ")
}

const reachLimit = 30 * time.Second

// await returns a func that waits for the channel to close.
func await(what string, done <-chan struct{}) reached {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeoutCause(ctx, sandbox.Stretch(reachLimit), fmt.Errorf("not within %v", reachLimit))
		defer cancel()
		select {
		case <-done:
			return nil
		case <-ctx.Done():
			return fmt.Errorf("wait until %s: %w", what, context.Cause(ctx))
		}
	}
}

// holdConfirmation holds back the first status update that confirms a commit from now on, and all that follow. The
// relay notices nothing and continues: to the relay, PostgreSQL only reads slowly.
func holdConfirmation(ctx context.Context, w *world) (reached, error) {
	now, err := w.lsn(ctx, "SELECT pg_current_wal_insert_lsn()")
	if err != nil {
		return nil, err
	}
	return await("the relay confirms what it has stored", w.proxy.HoldConfirmAbove(now)), nil
}

// watchConfirmation lets that status update pass, and is reached then.
func watchConfirmation(ctx context.Context, w *world) (reached, error) {
	now, err := w.lsn(ctx, "SELECT pg_current_wal_insert_lsn()")
	if err != nil {
		return nil, err
	}
	passed := make(chan struct{})
	fired := false
	w.proxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		if !fired && m.IsStatusUpdate() && m.Flush > now {
			fired = true
			close(passed)
		}
		return sandbox.Forward
	})
	return await("the relay confirms what it has stored", passed), nil
}

// holdPublish holds back the next event on its way to JetStream.
func holdPublish(_ context.Context, w *world) (reached, error) {
	hook, held := sandbox.HoldFirst(sandbox.IsPublish)
	w.natsProxy.OnNATS(hook)
	return await("the relay publishes", held), nil
}

// holdAck holds back JetStream's next ack.
func holdAck(_ context.Context, w *world) (reached, error) {
	hook, held := sandbox.HoldFirst(sandbox.Ack())
	w.natsProxy.OnNATS(hook)
	return await("JetStream acks", held), nil
}

// holdTail holds back the relay's first request for a message of the stream.
func holdTail(_ context.Context, w *world) (reached, error) {
	hook, held := sandbox.HoldFirst(sandbox.IsTailRead)
	w.natsProxy.OnNATS(hook)
	return await("the relay reads the stream back", held), nil
}

// holdInsert holds back the second event of a transaction, and is reached when the first one is stored.
func holdInsert(ctx context.Context, w *world) (reached, error) {
	var passed atomic.Int64 // events that the relay may have read
	second := sandbox.SecondInsert()
	hook, held := sandbox.HoldFirst(func(m sandbox.PgMessage) bool {
		if second(m) {
			return true
		}
		if m.Pgoutput == 'I' {
			passed.Add(1)
		}
		return false
	})
	stored, err := w.stored(ctx)
	if err != nil {
		return nil, err
	}
	w.proxy.OnPg(hook)
	reached := await("the relay reads a transaction of several events", held)
	return func(ctx context.Context) error {
		if err := reached(ctx); err != nil {
			return err
		}
		return sandbox.Until(ctx, reachLimit, "the first event is stored", func() (bool, error) {
			n, err := w.stored(ctx)
			return n >= stored+int(passed.Load()), err
		})
	}, nil
}
