package workflow

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/slot"
)

// A restarted server that has delivered events looks like a disk snapshot, to a relay with other hosts in its URL,
// until its start is stored; see checkClone. A new leader stores it with the set-up, but that needs a login, for
// which a slow link leaves no time. So the inspection that follows the taking of the slot stores the start on its own
// connection, and if that fails too, a task retries while the leader delivers.
const (
	firstStartPause = 100 * time.Millisecond
	maxStartPause   = 5 * time.Second
)

// serverStart is what a follower needs for that. The follower's mutex guards the times.
type serverStart struct {
	patience time.Duration             // how long a new leader waits for its writes, in all
	unstored chan history.LeaderServer // for the task; holds the newest

	idleServerStart   time.Time // the start of the server whose idle slot has passed the last inspection; else zero
	leaderServerStart time.Time // the start of the server on which this process has last led
	deadline          time.Time // of patience; zero unless the last inspection has tried to store the start
}

// attempted reports whether the last inspection has tried to store the start time, and so has used up some patience.
func (s *serverStart) attempted() bool { return !s.deadline.IsZero() }

// lastLeaderServer corrects the stored record by what this process knows.
func (s *serverStart) lastLeaderServer(stored, now history.LeaderServer) history.LeaderServer {
	if s.leaderServerStart.Equal(now.Started) {
		stored.Started = s.leaderServerStart
	}
	return stored
}

// storeStart follows each inspection that has passed. It stores the start if the slot was taken since the previous one.
func (f *follower) storeStart(ctx context.Context, conn *pgx.Conn, catalog slot.State) {
	s := &f.start
	active := catalog.Slot != nil && catalog.Slot.Active
	justTaken := active && s.idleServerStart.Equal(f.server.Started)
	s.idleServerStart = time.Time{}
	s.deadline = time.Time{}
	if !active {
		s.idleServerStart = f.server.Started
	}
	outdated := !f.unreadable && f.known.LastLeaderServer.Restarted(f.server)
	if !justTaken || !outdated {
		return
	}
	s.deadline = time.Now().Add(s.patience)
	ctx, cancel := context.WithDeadline(ctx, s.deadline)
	defer cancel()
	if err := setup.StoreStart(ctx, conn, f.Slot.Slot, f.server); err != nil {
		f.Log.Debug("the server's start could not be stored, trying again", "err", err)
		return
	}
	f.known.LastLeaderServer.Started = f.server.Started
}

// ensureStartStored ends a takeover. It notes that this process leads on the inspected server. If the stored set-up
// still has an earlier start time, both writes have failed, and retryStarts gets the server. The caller holds f.mu.
func (f *follower) ensureStartStored() {
	s := &f.start
	s.leaderServerStart = f.server.Started
	s.deadline = time.Time{}
	if !f.known.LastLeaderServer.Restarted(f.server) {
		return
	}
	// Replace a server that retryStarts has not taken yet. Only the holder of f.mu sends, so the send cannot block.
	select {
	case <-s.unstored:
	default:
	}
	s.unstored <- f.server
}

// retryStarts runs the task. It outlasts the session, because the events that were delivered in it stay in the stream.
func (p Pipeline) retryStarts(ctx context.Context, unstored <-chan history.LeaderServer) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var task sync.WaitGroup
	task.Go(func() {
		var server history.LeaderServer
		var again <-chan time.Time
		for pause := firstStartPause; ; {
			select {
			case <-ctx.Done():
				return
			case server = <-unstored:
				pause = firstStartPause
			case <-again:
			}
			if err := p.storeStartOf(ctx, server); err != nil && !errors.Is(err, state.ErrUnavailable) {
				p.Log.Debug("the server's start could not be stored, trying again", "err", err, "backoff", pause)
				again = time.After(pause)
				pause = min(2*pause, maxStartPause)
			}
		}
	})
	return func() {
		cancel()
		task.Wait()
	}
}

// storeStartOf does nothing if the server has restarted again, or another one has replaced it.
func (p Pipeline) storeStartOf(ctx context.Context, server history.LeaderServer) error {
	return p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		catalog, err := slot.Inspect(ctx, conn, p.Slot)
		if err != nil || !catalog.Started.Equal(server.Started) {
			return err
		}
		return setup.StoreStart(ctx, conn, p.Slot.Slot, server)
	})
}
