package reconcile

import (
	"cmp"
	"context"
	"math"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/stream"
)

// Doubt says why a rule has left a row Unknown.
func (e *Evidence) Doubt(rule verdict.Rule) string {
	const noSlotRule = ", and the slot's position does not count because "
	switch {
	case !rule.LacksReceipts():
		return rule.Reason()
	case !e.HasLedger() && e.slotDistrust != "":
		return "there is no ledger" + noSlotRule + e.slotDistrust
	case !e.HasLedger():
		return "the stream has no such message, and there is no ledger"
	case e.header.UnrecordedThrough != 0 && e.slotDistrust != "":
		return "the row predates the ledger, as after an upgrade" + noSlotRule + e.slotDistrust
	case e.header.Doubt != "":
		return "the row may predate the ledger, as after an upgrade" + noSlotRule + e.header.Doubt
	}
	return "messages have left the stream whose receipts were never written, or were lost in a failover, a restore or with relay_state"
}

// inspectSlotRule collects the facts by which the slot can stand in for receipts. It sets c.holesEnd, the time by which
// every absent message was stored; c.sameMembers, whether the publication has kept its tables since the slot began; and
// c.slotDistrust, the reason why the slot may have skipped events, or "".
func (c *Comparison) inspectSlotRule(ctx context.Context) error {
	c.holesEnd = c.Rows.Now.UnixMicro() // stays unless the stream tells a closer time
	if c.nc != nil {
		newest, err := c.inspectHolesEnd(ctx)
		if err != nil {
			return err
		}
		// So far State has only what PostgreSQL shows. Continuity also needs the stream, and the slot's newest message.
		c.State = servers.WithStream(c.State.State, c.Slot, c.Observed.State, newest)
	}
	c.sameMembers, c.slotDistrust = c.State.Continuity(c.Slot)
	c.slotDistrust = cmp.Or(c.Gap, c.slotDistrust, c.header.Distrust())
	return nil
}

// inspectHolesEnd sets c.holesEnd to a time by which every absent message was stored. It also returns the slot's newest
// message, which can show that the slot was recreated, or nil if it knows none.
//
// The time of the stream's last message is always such a bound. That of the first message after the holes is closer,
// but costs requests, so it is read only for the slot rule and for a lost slot. The stream's last message is then read
// as well, since it can be newer than those of the scan.
func (c *Comparison) inspectHolesEnd(ctx context.Context) (newest *stream.Message, err error) {
	newest = c.newestScanned()
	c.holesEnd = c.Observed.LastTime.UnixMicro()
	timeMatters := c.header.UnrecordedThrough != 0 || c.SlotGone
	if !timeMatters || c.Unreadable != nil || c.lastHole == 0 {
		return newest, nil
	}
	next, err := c.Reader().Next(ctx, c.lastHole)
	if goneOrDenied(err) {
		return newest, nil
	}
	if err != nil {
		return nil, err
	}
	c.holesEnd = next.StoredAt.UnixMicro()
	return c.preferLastMessage(ctx, newest)
}

// newestScanned returns the slot's newest message among those that were read, nil if there is none. It prefers one from
// this database to one of another cluster's slot with the same name.
func (e *Evidence) newestScanned() *stream.Message {
	switch {
	case e.newestOwn.Sequence != 0:
		return &e.newestOwn
	case e.Newest.Sequence != 0:
		return &e.Newest
	}
	return nil
}

// preferLastMessage reads the stream's last message, and returns it if it can take the place of scanned as the slot's
// newest. Otherwise it returns scanned.
func (c *Comparison) preferLastMessage(ctx context.Context, scanned *stream.Message) (*stream.Message, error) {
	last, err := c.Reader().Last(ctx)
	if err != nil && !goneOrDenied(err) {
		return nil, err
	}
	// Only a message that this database's slot has delivered can show that the slot was recreated. So the message of
	// another publisher, of another cluster's slot or of a repair must not hide one.
	delivered := c.ofLineage(&last) && !last.Origin.Repair()
	hidesNothing := c.newestOwn.Sequence == 0 && last.Of(c.Slot.Slot)
	if delivered || hidesNothing {
		return &last, nil
	}
	return scanned, nil
}

// slotFacts returns the facts for the slot rule, by which the slot's position stands in for receipts that no leader
// wrote.
func (e *Evidence) slotFacts() verdict.SlotRule {
	facts := verdict.SlotRule{
		Inherited:    e.header.Inherited && e.recorded,
		SameMembers:  e.sameMembers,
		Released:     e.begin.Settled,
		Declared:     e.begin.Settled && e.begin.Released,
		Continuous:   e.slotDistrust == "",
		HolesEnd:     e.holesEnd,
		Now:          e.Rows.Now.UnixMicro(),
		ExpiredUntil: ledger.LimitsOf(e.Observed.State).ExplainUntil(e.Rows.Now),
	}
	if e.Unreadable != nil { // every message then counts as absent, whatever the limits are
		facts.ExpiredUntil = math.MaxInt64
	}
	return facts
}
