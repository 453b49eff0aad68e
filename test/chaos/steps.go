package main

import (
	"context"
	"syscall"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// step is a moment on the path of an event at which the leader is killed. A proxy holds a
// message to stop the leader there.
type step struct {
	name string
	arm  func(m *member) (reached <-chan struct{})
	term bool // the relay gets a SIGTERM first, so that it is killed while it drains
	late bool // only a relay that begins to lead comes here

	dwell time.Duration // time between the step and the kill: long enough for a busy relay to send a status update
}

// steps lists the steps along the path of an event.
func steps() []step {
	return []step{
		{
			name: "before the publish", dwell: 1200 * time.Millisecond,
			arm: func(m *member) <-chan struct{} { return holdNATS(m, sandbox.IsPublish) },
		},
		{name: "before the ack", arm: func(m *member) <-chan struct{} { return holdNATS(m, sandbox.Ack()) }},
		{name: "before the confirmation", arm: func(m *member) <-chan struct{} { return holdPg(m, confirms()) }},
		{name: "after the confirmation", arm: func(m *member) <-chan struct{} { return seenPg(m, confirms()) }},
		{name: "in the middle of a transaction", arm: func(m *member) <-chan struct{} { return holdPg(m, sandbox.SecondInsert()) }},
		{name: "while it resumes", arm: func(m *member) <-chan struct{} { return holdNATS(m, sandbox.IsTailRead) }, late: true},
		{name: "while it drains", arm: func(m *member) <-chan struct{} { return holdNATS(m, sandbox.Ack()) }, term: true},
	}
}

// confirms matches a status update that confirms more than the one before it.
func confirms() func(sandbox.PgMessage) bool {
	seen := false
	last := sandbox.PgMessage{}.Flush
	return func(m sandbox.PgMessage) bool {
		if !m.IsStatusUpdate() {
			return false
		}
		more := seen && m.Flush > last
		seen, last = true, m.Flush
		return more
	}
}

func holdNATS(m *member, is func(sandbox.NATSMessage) bool) <-chan struct{} {
	hook, held := sandbox.HoldFirst(is)
	m.natsProxy.OnNATS(hook)
	return held
}

// seenPg closes the channel when a message that matches passes.
func seenPg(m *member, is func(sandbox.PgMessage) bool) <-chan struct{} {
	hook, seen := sandbox.HoldFirst(is)
	m.onPg(func(msg sandbox.PgMessage) sandbox.Action {
		hook(msg)
		return sandbox.Forward
	})
	return seen
}

func holdPg(m *member, is func(sandbox.PgMessage) bool) <-chan struct{} {
	hook, held := sandbox.HoldFirst(is)
	m.onPg(hook)
	return held
}

const stepLimit = 5 * time.Second // for a relay to reach a step

// killAt kills the leader at the step. If the leader does not come there within stepLimit, because of another
// fault, it is killed all the same.
func (w *world) killAt(ctx context.Context, s step) error {
	m, err := w.waitLeader(ctx, leadLimit, anyRelay)
	if err != nil {
		return err
	}
	if s.late { // the standby will come there
		next := w.other(m)
		reached := s.arm(next)
		if err := m.kill(); err != nil {
			return err
		}
		defer m.start(ctx) //nolint:errcheck // settle starts all relays
		return w.killReached(ctx, next, reached, s)
	}
	return w.killReached(ctx, m, s.arm(m), s)
}

func (w *world) killReached(ctx context.Context, m *member, reached <-chan struct{}, s step) error {
	w.awaitStep(ctx, reached)
	sleep(ctx, s.dwell)
	if s.term {
		if err := m.proc().Signal(syscall.SIGTERM); err != nil {
			return err
		}
		sleep(ctx, 50*time.Millisecond)
	}
	if err := m.kill(); err != nil {
		return err
	}
	return m.start(ctx)
}
