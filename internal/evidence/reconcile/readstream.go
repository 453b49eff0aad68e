package reconcile

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/stream"
)

var errNoConnection = errors.New("there is no connection to NATS")

// Reader returns a reader of the stream.
func (c *Comparison) Reader() *stream.Reader {
	return &stream.Reader{Conn: c.nc, Domain: c.NATS.JSDomain, Stream: c.Observed.State, Subjects: ">"}
}

// goneOrDenied reports whether the stream has no such message, or does not let relay read it. Either leaves a caller
// without evidence, and neither is a failure of the comparison.
func goneOrDenied(err error) bool {
	return errors.Is(err, stream.ErrNoMessage) || errors.Is(err, stream.ErrNoPermission)
}

// UnaccountedMessages is what is at the sequences that the ledger does not account for, apart from the messages of
// other publishers.
type UnaccountedMessages struct {
	Orphans bool // a message of this slot
	Holes   bool // a message is gone, or cannot be read
}

// ReadUnaccounted reads the sequences of a range that the ledger does not account for. It reports whether one has a
// message of this slot (Orphans), and whether one has no message that can be read (Holes). It stops at the first
// orphan.
func (c *Comparison) ReadUnaccounted(ctx context.Context, r ledger.Range) (u UnaccountedMessages, err error) {
	r = c.Unaccounted(r)
	if r.Empty() {
		return u, nil
	}
	next := r.First
	// The scan passes the messages in order, so those from next up to the one before a sequence are gone.
	goneBefore := func(sequence uint64) bool {
		return !c.Unaccounted(ledger.Range{First: next, Last: sequence - 1}).Empty()
	}
	err = c.Reader().Scan(ctx, r.First, r.Last, func(m stream.Message) bool {
		u.Orphans = c.mayBeOwn(&m) && !c.accounted.Has(m.Sequence)
		u.Holes = u.Holes || goneBefore(m.Sequence)
		next = m.Sequence + 1
		return !u.Orphans
	})
	u.Holes = u.Holes || goneBefore(r.Last+1)
	if errors.Is(err, stream.ErrNoPermission) {
		return u, nil
	}
	return u, err
}

// mayBeOwn reports whether a message can be of this slot, and not of another cluster's slot of the same name, whose
// messages would cause one sweep after the other. A template without a constant beginning has no prefix that could tell.
func (c *Comparison) mayBeOwn(m *stream.Message) bool {
	prefix := c.Subject.Prefix()
	onPrefix := prefix != "" && strings.HasPrefix(m.Subject, prefix)
	return c.ofLineage(m) || m.Of(c.Slot.Slot) && onPrefix
}

// readStream adds the wanted messages to the proofs, and finds the holes. Without a connection to NATS, or without the
// permission to read the stream, it sets c.Unreadable and succeeds.
func (c *Comparison) readStream(ctx context.Context) error {
	if c.nc == nil {
		c.Unreadable = errNoConnection
		c.lastHole = 1 // any message may be gone without a receipt
		return nil
	}
	if err := c.observe(ctx); err != nil {
		return err
	}
	c.header.Observe(c.Observed)
	// The messages up to the head are gone. If relay may not read the stream, all others count as absent, too.
	c.noteAbsent(1, c.Observed.Head())
	err := c.scanNeeded(ctx)
	switch {
	case errors.Is(err, stream.ErrNoPermission) && c.messagesRead == 0:
		c.Unreadable = err
		c.noteAbsent(1, c.bound)
	case err != nil:
		return err
	}
	// A second observation explains the messages that expired during the scan.
	if err := c.observe(ctx); err != nil {
		return err
	}
	c.header.Observe(c.Observed)
	return nil
}

// scanNeeded reads the wanted sequences, as far as the stream still has them.
func (c *Comparison) scanNeeded(ctx context.Context) error {
	needed, err := c.wantedSequences(ctx)
	if err != nil {
		return err
	}
	for _, r := range needed {
		r.First = max(r.First, c.Observed.Head()+1)
		r.Last = min(r.Last, c.Observed.LastSeq)
		if r.Empty() {
			continue
		}
		if err := c.scan(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

// wantedSequences returns the sequences whose messages the comparison must read. Unless that is the whole stream, it
// first judges the rows by the ledger and the backlog alone. It always wants the selection's hint, and the receipts of
// the rows that this does not settle. Where they can matter, it adds the receipts of the other rows, the sequences that
// the ledger does not account for, and the messages since the selection's time.
func (c *Comparison) wantedSequences(ctx context.Context) (needed ledger.Ranges, err error) {
	all := ledger.Range{First: 1, Last: c.Observed.LastSeq}
	if c.Selection.wholeStream() {
		return ledger.Ranges{all}, nil
	}
	draft, err := c.verdictsWithoutStream(ctx)
	if err != nil {
		return nil, err
	}
	needed.Add(ledger.Range{First: c.Selection.hint, Last: c.Selection.hint}) // empty without a hint
	draft.disputed.addTo(&needed)
	if c.checksAllReceipts() {
		draft.withReceipt.addTo(&needed)
	}
	switch {
	case draft.needsSearch && !c.firstLook:
		needed.Add(c.accounted.Lacks(all))
	// A first look searches only after the sequence that the rows have probably followed.
	case draft.needsSearch && c.Selection.after != nil:
		needed.Add(c.accounted.Lacks(ledger.Range{First: *c.Selection.after + 1, Last: all.Last}))
	}
	if c.Selection.ReadsStream() {
		first, err := c.Reader().Since(ctx, c.Selection.since.Add(-history.ClockSkew))
		if err != nil {
			return nil, err
		}
		needed.Add(ledger.Range{First: first, Last: all.Last})
	}
	return needed, nil
}

// checksAllReceipts reports whether the messages of settled rows must be read, too. If none was deleted from the middle
// of the stream, its count shows that they are there, unless the selection asks for more. If the limits remove messages
// from anywhere, they explain every absence.
func (e *Evidence) checksAllReceipts() bool {
	wanted := e.Selection.depth >= receipted || e.Observed.Deleted() > 0
	return wanted && !ledger.LimitsOf(e.Observed.State).Anywhere
}

// draftVerdicts is what the ledger and the backlog alone leave to be read in the stream.
type draftVerdicts struct {
	withReceipt spread // the sequences that the ledger names for the selected rows
	disputed    spread // those of the rows that it does not settle
	needsSearch bool   // an event must be sought among the sequences that the ledger does not account for
}

// verdictsWithoutStream judges the rows before any message is read, for which it sets a provisional e.past.
func (e *Evidence) verdictsWithoutStream(ctx context.Context) (draftVerdicts, error) {
	// An exhaustive comparison always searches, since WriteLedger may then account for every sequence.
	draft := draftVerdicts{withReceipt: spread{}, disputed: spread{}, needsSearch: e.Selection.exhaustive()}
	e.past = e.pastOf()
	var d rowEvidence
	err := e.join(ctx, func(g group) error {
		if g.row == nil {
			return nil
		}
		e.fill(&d, g)
		v, decided := e.judge(&d)
		proved := decided && v.Kind.Settled() && v.Kind != verdict.Presumed
		for _, p := range g.proofs {
			if p.stream() != e.streamID() || p.Sequence == 0 {
				continue
			}
			draft.withReceipt.add(p.Sequence)
			if !proved {
				draft.disputed.add(p.Sequence)
			}
		}
		// A search for one event stops at its message, and at a row that the slot has not reached.
		pending := decided && v.Kind == verdict.Pending
		located := e.Selection.id != "" && (e.Selection.hint != 0 || pending)
		if !proved && !located {
			draft.needsSearch = true
		}
		return nil
	})
	return draft, err
}

// scan adds the messages of a range to the proofs, notes the sequences that have none, and adds the range to c.scanned.
// It returns ErrMost if the selection's limit on the number of messages keeps it from finishing.
func (c *Comparison) scan(ctx context.Context, r ledger.Range) error {
	next := r.First
	enough := false
	err := c.Reader().Scan(ctx, r.First, r.Last, func(m stream.Message) bool {
		enough = c.Selection.most > 0 && c.messagesRead == c.Selection.most
		if enough {
			return false
		}
		c.noteAbsent(next, m.Sequence-1)
		next = m.Sequence + 1
		c.take(m)
		c.messagesRead++
		c.Progress.Count("reading the stream", m.Sequence-r.First, r.Last+1-r.First)
		return c.Rows.Interrupted() == nil
	})
	if enough {
		return ErrMost
	}
	if err := c.Rows.Interrupted(); err != nil {
		return err
	}
	if err == nil {
		c.noteAbsent(next, r.Last)
		c.scanned.Add(r)
	}
	return err
}

// noteAbsent notes that the messages from first to last are gone or cannot be read. Those up to bound that the ledger
// does not account for are holes.
func (e *Evidence) noteAbsent(first, last uint64) {
	if r := e.accounted.Lacks(ledger.Range{First: first, Last: min(last, e.bound)}); !r.Empty() {
		e.lastHole = max(e.lastHole, r.Last)
		e.holeCount += r.Last + 1 - r.First
		e.firstHole = min(cmp.Or(e.firstHole, r.First), r.First)
	}
}

// take adds a message to the proofs, if it has an event id. For a message that this slot's relay has sent, it also
// notes whether that is out of order, and updates Newest, newestOwn and firstOwn. So messages must come in the order of
// the stream.
func (c *Comparison) take(m stream.Message) {
	if m.EventID == "" {
		return
	}
	p := proof{Key: stream.KeyOf(m.EventID), Evidence: verdict.Evidence{
		Source: verdict.Message, Says: verdict.Stored, Stream: int64(c.streamID()), Sequence: m.Sequence,
		Committed: cmp.Or(m.CommittedAt, m.StoredAt).UnixMicro(), Foreign: !m.Of(c.Slot.Slot),
	}}
	p.ofLineage = c.ofLineage(&m)
	p.onPrefix = strings.HasPrefix(m.Subject, c.Subject.Prefix())
	if m.Repaired { // its commit time may be no more than created_at
		p.Committed = m.StoredAt.UnixMicro()
		p.Repair = true
	}
	p.own = !p.Foreign && !m.Origin.Repair()
	if p.own {
		p.outOfOrder = c.follow(m)
		if p.ofLineage && !p.outOfOrder {
			c.newestOwn = m
		}
		p.lsn = c.commitLSN(&m)
		if c.firstOwn.IsZero() && !m.Repaired {
			c.firstOwn = m.CommittedAt
		}
	}
	c.add(p)
}
