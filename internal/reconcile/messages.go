package reconcile

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/relay/relay/internal/ledger"
	"github.com/relay/relay/stream"
)

// messages is what reading the stream has shown.
type messages struct {
	bound   uint64        // the last sequence once the slot had passed the rows
	scanned ledger.Ranges // the sequences that were read
	count   uint64
	// hole is the highest sequence up to bound whose message is gone and that the ledger does not account for, 0 if there
	// is none. Without a hole, a row that lacks evidence was never stored.
	hole uint64

	firstOwn time.Time // the commit of the first message that a relay of this slot wrote
	rollbacks
	overview
}

// ClockSkew is how far the clocks of applications, PostgreSQL and NATS are assumed to be apart at most.
const ClockSkew = time.Minute

var errNoConnection = errors.New("there is no connection to NATS")

// Reader returns a reader of the stream.
func (c *Comparison) Reader() *stream.Reader {
	return &stream.Reader{Conn: c.nc, Domain: c.NATS.JSDomain, Stream: c.Observed.State, Subjects: ">"}
}

// ReadThrough returns the sequence up to which the comparison knows the stream.
func (c *Comparison) ReadThrough() uint64 { return c.bound }

// Unaccounted returns the smallest range around those sequences of r that the ledger does not account for.
func (c *Comparison) Unaccounted(r ledger.Range) ledger.Range { return c.accounted.Lacks(r) }

func (c *Comparison) readStream(ctx context.Context) error {
	if c.nc == nil {
		c.Unreadable, c.hole = errNoConnection, 1
		return c.conclude(ctx)
	}
	if err := c.observe(ctx); err != nil {
		return err
	}
	c.header.Observe(c.Observed)
	c.noteAbsent(1, c.Observed.Head())
	err := c.scanNeeded(ctx)
	if errors.Is(err, stream.ErrNoPermission) && c.count == 0 {
		c.Unreadable, err = err, nil
		c.noteAbsent(1, c.bound)
	}
	if err == nil {
		err = c.observe(ctx) // explains the messages that expired during the scan
	}
	if err != nil {
		return err
	}
	c.header.Observe(c.Observed)
	return c.conclude(ctx)
}

func (c *Comparison) scanNeeded(ctx context.Context) error {
	needed, err := c.needed(ctx)
	if err != nil {
		return err
	}
	for _, r := range needed {
		if r = (ledger.Range{First: max(r.First, c.Observed.Head()+1), Last: min(r.Last, c.Observed.LastSeq)}); r.Empty() {
			continue
		}
		if err := c.scan(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

// needed returns the sequences to read.
func (c *Comparison) needed(ctx context.Context) (needed ledger.Ranges, err error) {
	all := ledger.Range{First: 1, Last: c.Observed.LastSeq}
	if c.Depth == Everything && c.MessagesSince.IsZero() {
		return ledger.Ranges{all}, nil
	}
	var receipted ledger.Range
	unproved := c.Filter == nil || c.Horizon != nil // Record accounts for every sequence
	err = c.join(ctx, func(g group) error {
		if g.row == nil {
			return nil
		}
		for _, p := range g.proofs {
			if p.Kind == ledger.Receipt && p.stream == c.streamID() {
				receipted = receipted.With(p.Sequence)
			}
		}
		// A search for one event stops at its message, and at a row that the slot has not reached.
		kind := c.judge(g).Kind
		unproved = unproved || kind != Stored && kind != Expired && kind != Accepted && (c.ID == "" || c.Hint == 0 && kind != Pending)
		return nil
	})
	needed.Add(ledger.Range{First: c.Hint, Last: c.Hint})
	// Counting messages confirms the receipts, unless some were deleted from the middle.
	if (c.Depth >= Receipted || c.Observed.Deleted() > 0) && !ledger.LimitsOf(c.Observed.State).Anywhere {
		needed.Add(receipted)
	}
	if unproved {
		needed.Add(c.accounted.Lacks(all))
	}
	if err == nil && c.Depth == Everything {
		all.First, err = c.Reader().Since(ctx, c.MessagesSince.Add(-ClockSkew))
		needed.Add(all)
	}
	return needed, err
}

func (c *Comparison) scan(ctx context.Context, r ledger.Range) error {
	next, enough := r.First, false
	err := c.Reader().Scan(ctx, r.First, r.Last, func(m stream.Message) bool {
		if enough = c.Most > 0 && c.count == c.Most; enough {
			return false
		}
		c.noteAbsent(next, m.Sequence-1)
		next = m.Sequence + 1
		c.take(m)
		c.count++
		c.Tell("reading the stream", m.Sequence-r.First, r.Last+1-r.First)
		return true
	})
	if enough {
		return ErrMost
	}
	if err == nil {
		c.noteAbsent(next, r.Last)
		c.scanned.Add(r)
	}
	return err
}

func (c *Comparison) noteAbsent(first, last uint64) {
	if r := (ledger.Range{First: first, Last: min(last, c.bound)}); !r.Empty() {
		c.hole = max(c.hole, c.accounted.Lacks(r).Last)
	}
}

func (c *Comparison) take(m stream.Message) {
	if m.EventID == "" {
		return
	}
	p := proof{from: fromStream, stream: c.streamID(), foreign: !m.Of(c.Slot.Slot), Entry: ledger.Entry{
		Key: stream.KeyOf(m.EventID), Kind: ledger.Receipt, Sequence: m.Sequence, Committed: cmp.Or(m.CommittedAt, m.StoredAt).UnixMicro(),
	}}
	p.ofLineage = c.ofLineage(&m)
	if m.Repaired { // its commit time may be no more than created_at
		p.Committed, p.repaired = m.StoredAt.UnixMicro(), true
	}
	if p.own = !p.foreign && !m.Origin.Repair(); p.own {
		p.outOfOrder = c.follow(m)
		if m.Origin.System == cmp.Or(c.State.SystemID, m.Origin.System) {
			p.lsn = m.Position.CommitLSN
		}
		if c.firstOwn.IsZero() && !m.Repaired {
			c.firstOwn = m.CommittedAt
		}
	}
	c.add(p)
}

// conclude derives the facts that hold for all rows.
func (c *Comparison) conclude(ctx context.Context) error {
	if c.Depth == Everything && c.MessagesSince.IsZero() && c.Unreadable == nil {
		c.New = c.New || c.State.Slot == nil && len(c.chunks) == 0 && c.header.Inherited && !c.State.Served(c.Slot) &&
			c.firstOwn.IsZero() && (c.State.Publication == nil || c.count > 0)
	}
	for i := range c.Tables {
		c.Tables[i].baseline = slices.Contains(c.baselines, c.Tables[i].Table.String())
	}
	if err := c.inspectSlotRule(ctx); err != nil {
		return err
	}
	if c.count == 0 {
		return nil
	}
	c.noForks = c.findForks(ctx)
	return c.join(ctx, c.survey)
}
