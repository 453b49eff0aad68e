package careless

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// startGate keeps the deletion of a consumer apart from the start of a replica, which would create it again. NATS frees
// a consumer's name before it removes its folder, so it would remove the folder of the new consumer. It is safe for
// concurrent use.
type startGate struct {
	closed   sync.Mutex
	starting atomic.Int64
}

// begin waits until a replica may start. The caller must call ended when the replica is ready or has returned.
func (g *startGate) begin() (ended func()) {
	g.closed.Lock()
	defer g.closed.Unlock()
	g.starting.Add(1)
	return sync.OnceFunc(func() { g.starting.Add(-1) })
}

// close waits for the replicas that are starting, and lets no other begin until reopen is called.
func (g *startGate) close(t *testing.T) (reopen func()) {
	t.Helper()
	g.closed.Lock()
	err := sandbox.Until(t.Context(), harness.Limit, "each replica is ready", func() (bool, error) { return g.starting.Load() == 0, nil })
	if err != nil {
		t.Error(err)
	}
	return g.closed.Unlock
}

// readyHandler calls ready when the service logs that it is ready.
type readyHandler struct {
	slog.Handler
	ready func()
}

func (h readyHandler) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == "the consumer is ready" {
		h.ready()
	}
	return h.Handler.Handle(ctx, r)
}

func (h readyHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return readyHandler{h.Handler.WithAttrs(attrs), h.ready}
}
