package reconcile

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/relay/relay/internal/ledger"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// The slot rule covers the time before a leader wrote receipts: an earlier release, or a role without access to the ledger.
// Transaction ids decide here. created_at can only veto, which leaves a row Unknown.

// slotRule has the facts that the rule needs.
type slotRule struct {
	begin       slot.Begin
	marked      bool
	sameMembers bool   // the publication has had the tables ever since begin was noted
	broken      string // why the slot cannot stand in for receipts, "" if it can
	horizon     int64  // every absent message was stored before, in Unix microseconds
	witness     uint32 // the oldest transaction with a row whose message was read; 0 if there is none
}

// Doubt says why rows are Unknown.
func (c *Comparison) Doubt() string {
	switch {
	case c.NoLedger != nil && c.broken != "":
		return "there is no ledger, and " + c.broken
	case c.NoLedger != nil:
		return "the stream has no such message, and there is no ledger"
	}
	return "the stream has no such message, and the ledger is incomplete"
}

func (c *Comparison) inspectSlotRule(ctx context.Context) error {
	c.horizon = c.Now.UnixMicro()
	if c.nc != nil {
		var newest *stream.Message
		if c.Newest.Sequence != 0 {
			newest = &c.Newest
		}
		c.horizon = c.Observed.LastTime.UnixMicro()
		if c.Unreadable == nil && c.header.UnrecordedThrough != 0 && c.hole != 0 {
			next, err := c.Reader().Next(ctx, c.hole)
			if err == nil {
				c.horizon, newest = next.StoredAt.UnixMicro(), &next
				next, err = c.Reader().Last(ctx)
			}
			if err != nil && !errors.Is(err, stream.ErrNoMessage) && !errors.Is(err, stream.ErrNoPermission) {
				return err
			}
		}
		servers.Observe(&c.State, c.Slot, c.Observed.State, newest)
	}
	c.sameMembers, c.broken = c.State.Continuity(c.Slot)
	c.broken = cmp.Or(c.Gap, c.broken)
	return nil
}

// unrecorded reports whether the holes are from before a leader wrote receipts, or no comparison has recorded that time yet.
func (c *Comparison) unrecorded() bool {
	return c.hole <= c.header.UnrecordedThrough || c.header.Inherited && c.header.UnrecordedThrough != 0
}

// byComment stands in for the baseline of a table. It reports whether relay owes the row's event, or else its kind.
func (c *Comparison) byComment(r Row) (kind Kind, owed bool) {
	t := &c.Tables[r.Source]
	if !c.header.Inherited || !c.marked || t.served == 0 {
		return Unknown, false
	}
	predates := c.sameMembers && c.older(r.Xmin, t.joined)
	switch {
	case predates && r.Created < t.served && c.begin.Settled:
		return Accepted, false
	case predates && r.Created < t.served:
		return Earlier, false
	case predates:
		return Unknown, false
	case r.Created >= t.served, t.Created == "" && c.begin.Settled:
		return Missing, true
	case c.begin.Settled && c.presumable(r):
		return Presumed, false
	}
	return Unknown, false // backdated, or a pre-existing row that was updated
}

// afterHoles reports whether a row is younger than all absent messages.
func (c *Comparison) afterHoles(r Row) bool {
	return c.witness != 0 && c.older(c.witness, r.Xmin) && !c.Tables[r.Source].Zoneless &&
		r.Created > c.horizon && r.Created <= c.Now.UnixMicro()
}

// presumable reports whether the slot vouches for a row.
func (c *Comparison) presumable(r Row) bool {
	t, limits, latest := &c.Tables[r.Source], ledger.LimitsOf(c.Observed.State), c.horizon
	if c.Unreadable == nil && !limits.Anywhere && !limits.DiscardOld {
		latest = min(latest, c.Now.Add(min(limits.Age/10, time.Minute)-limits.Age).UnixMicro())
	}
	return c.broken == "" && !c.SlotGone && c.unrecorded() && c.hole != 0 && (limits.Remove() || c.Unreadable != nil) &&
		t.Catalog.Published && c.older(t.joined, r.Xmin) && r.Created <= latest
}
