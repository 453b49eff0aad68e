package audit

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
)

// errNotHeld ends work that has no valid result. It is no failure of the audit: the relay is about to notice that it no
// longer leads, or has a new session already.
var errNotHeld = errors.New("this relay's session does not hold the slot that the audit has read")

// session is what the audit remembers of the ledger while one session holds the slot. Between two, another relay may
// have led.
type session struct {
	number  uint64                // the relay's count of sessions when this one was first seen
	view    *ledger.View          // nil if it must be read
	checked reconcile.StreamCheck // the last one, which spares a search for losses while nothing changes
}

// inspectHeld inspects the slot on a connection, and returns errNotHeld unless this relay's session holds it there.
//
// After a failover from a silent primary, a new connection reaches the promoted standby while the session on the old
// one lasts. The new primary then has no slot, or one that another relay holds, and what this relay has confirmed says
// nothing about its rows.
func (a *Auditor) inspectHeld(ctx context.Context, conn *pgx.Conn) (slot.State, error) {
	s, err := slot.Inspect(ctx, conn, a.Slot)
	if err != nil {
		return s, err
	}
	if !a.Relay.Holds(s) {
		return s, errNotHeld
	}
	return s, nil
}

// slotHistory names the cluster, the timeline and the slot's start.
func (a *Auditor) slotHistory(s slot.State) string {
	begin, _ := s.Begin(a.Slot)
	return fmt.Sprint(s.SystemID, " ", s.Timeline, " ", begin.Start)
}

// stillHeld returns errNotHeld unless this relay holds the same slot after a comparison as at the check that began the
// pass. A repair may have replaced it in between, and left rows to a duty that the pass does not know.
//
// It must not inspect the slot again, because that locks the tables: behind a migration that waits for the comparison's
// snapshot, it would wait for ever. The comparison has inspected the slot before its snapshot, and the same walsender
// means the same slot.
func (a *Auditor) stillHeld(ctx context.Context, conn *pgx.Conn, c *reconcile.Comparison, began *facts) error {
	before := c.State.State
	if c.SlotGone || !a.Relay.Holds(before) || a.slotHistory(before) != began.slotHistory {
		return errNotHeld
	}
	walsender, err := slot.HolderPID(ctx, conn, a.Slot.Slot)
	if err != nil {
		return err
	}
	if walsender != *before.Slot.ActivePID {
		return errNotHeld
	}
	return nil
}

// duringSession calls do, and ends its context when the relay's session with that number ends. Otherwise the
// connections of do could go on waiting for a silent primary.
func (a *Auditor) duringSession(ctx context.Context, number uint64, do func(context.Context) error) error {
	const poll = 250 * time.Millisecond
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watcher.Go(func() {
		for servers.Pause(ctx, poll) == nil {
			if s := a.Relay.Status(); !s.Leading() || s.Sessions != number {
				cancel(errNotHeld)
			}
		}
	})
	err := do(ctx)
	if err != nil && errors.Is(context.Cause(ctx), errNotHeld) {
		return errNotHeld
	}
	return err
}
