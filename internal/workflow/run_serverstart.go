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

// This file stores the start time of a PostgreSQL server that has restarted, as soon as a relay leads on it.
//
// The stored set-up names the server on which a relay last led, by the hosts of its URL and the server's start time. If
// both differ, and the stream has events from after the start, checkClone takes the server for a copy whose original
// still delivers. A server that has merely restarted looks the same to a relay with other hosts in its URL, from the
// first delivered event until the new start time is stored. So a new leader has three ways to store it:
//
//  1. storeStart uses the connection of the inspection that follows the taking of the slot.
//  2. follower.save stores it with the set-up. That needs a login, for which a slow link leaves no time.
//  3. If both have failed, retryStarts keeps trying while the leader delivers.

// The bounds of the backoff of retryStarts.
const (
	firstStartPause = 100 * time.Millisecond
	maxStartPause   = 5 * time.Second
)

// serverStart is a follower's progress in storing the server's start time. The follower's mutex guards the times.
type serverStart struct {
	patience time.Duration             // how long a new leader waits for storeStart and save together
	unstored chan history.LeaderServer // to retryStarts; holds only the newest server

	// idleServerStart is the server's start time if nobody held the slot at the last inspection that has passed, and
	// else zero. By it the next inspection sees that the slot has just been taken.
	idleServerStart time.Time
	// leaderServerStart is the start time of the server on which this process has last led, whether or not it is
	// stored.
	leaderServerStart time.Time
	// deadline is when patience ends. storeStart sets it when it writes, and the end of the takeover or the next
	// inspection clears it.
	deadline time.Time
}

// attempted reports whether the last inspection has tried to store the start time, and so has used up some patience.
func (s *serverStart) attempted() bool { return !s.deadline.IsZero() }

// noteInspection keeps what the next inspection needs to see a takeover, and clears the deadline of the previous one.
func (s *serverStart) noteInspection(slotHeld bool, started time.Time) {
	s.deadline = time.Time{}
	if slotHeld {
		s.idleServerStart = time.Time{}
	} else {
		s.idleServerStart = started
	}
}

// lastLeaderServer returns the stored server, but with the present start time if this process has led there since that
// start. So a relay whose write has failed does not take its own server for a clone.
func (s *serverStart) lastLeaderServer(stored, now history.LeaderServer) history.LeaderServer {
	if s.leaderServerStart.Equal(now.Started) {
		stored.Started = s.leaderServerStart
	}
	return stored
}

// storeStart stores the start time of a restarted server as soon as a relay has taken the slot there. Until that is
// stored, a relay with other hosts in its URL could take the server for a clone. The caller holds f.mu.
//
// It follows each inspection that has passed, and sees a takeover by comparing two of them: the slot was idle at the
// previous one, and is held now, under the same start of the server.
func (f *follower) storeStart(ctx context.Context, conn *pgx.Conn, catalog slot.State) {
	s := &f.start
	slotHeld := catalog.Slot != nil && catalog.Slot.Active
	justTaken := slotHeld && s.idleServerStart.Equal(f.server.Started)
	s.noteInspection(slotHeld, f.server.Started)
	outdated := !f.unreadable && f.lastStored.LastLeaderServer.Restarted(f.server)
	if !justTaken || !outdated {
		return
	}
	s.deadline = time.Now().Add(s.patience) // it also bounds the save of the set-up that follows
	ctx, cancel := context.WithDeadline(ctx, s.deadline)
	defer cancel()
	if err := setup.StoreStart(ctx, conn, f.Slot.Slot, f.server); err != nil {
		f.Log.Debug("the server's start could not be stored, trying again", "err", err)
		return
	}
	f.lastStored.LastLeaderServer.Started = f.server.Started
}

// ensureStartStored ends a takeover. It remembers that this process leads on the inspected server, under its present
// start time. If storeStart and save have both failed to store that time, it hands the server to retryStarts, which
// keeps trying in the background. The caller holds f.mu.
func (f *follower) ensureStartStored() {
	s := &f.start
	s.leaderServerStart = f.server.Started
	s.deadline = time.Time{}
	if !f.lastStored.LastLeaderServer.Restarted(f.server) {
		return
	}
	// Replace a server that retryStarts has not taken yet. Only the holder of f.mu sends, so the send cannot block.
	select {
	case <-s.unstored:
	default:
	}
	s.unstored <- f.server
}

// retryStarts begins a goroutine that stores the start time of each server that it receives, until stop is called. It
// repeats a failed write with a backoff, unless the state is unavailable or a newer server arrives. It outlasts the
// session, because the events that were delivered in it stay in the stream, where they could make the server look like
// a clone.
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

// storeStartOf stores a server's start time over a new connection. It does nothing if the server has restarted again,
// or another one has replaced it.
func (p Pipeline) storeStartOf(ctx context.Context, server history.LeaderServer) error {
	return p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		catalog, err := slot.Inspect(ctx, conn, p.Slot)
		if err != nil || !catalog.Started.Equal(server.Started) {
			return err
		}
		return setup.StoreStart(ctx, conn, p.Slot.Slot, server)
	})
}
