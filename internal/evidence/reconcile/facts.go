package reconcile

import (
	"errors"

	"github.com/relay/relay/internal/evidence/verdict"
)

// This file translates what a comparison has read into the facts of package verdict. It decides nothing.

// pastOf returns the facts that hold for all rows.
func (e *Evidence) pastOf() verdict.Past {
	h := &e.header
	// The baseline lists the rows from before the slot. It cannot be trusted if the slot's first message is older than
	// that list, because the slot was then not new when the list was made.
	falseBaseline := !e.firstOwn.IsZero() && e.firstOwn.Before(h.Since)
	return verdict.Past{
		Hole:          e.lastHole,
		Forgetful:     e.forgetful(),
		Unrecorded:    verdict.PredatesReceipts(e.lastHole, h.UnrecordedThrough, h.Inherited),
		Disturbed:     e.disturbed(),
		FalseBaseline: falseBaseline,
		NeverServed:   e.NeverServed,
		SlotGone:      e.SlotGone,
		Slot:          e.slotFacts(),
		Fork:          e.history.Fork(),
	}
}

// forgetful reports whether the stream may have removed messages by itself, or cannot be read.
func (e *Evidence) forgetful() bool {
	return e.Unreadable != nil || e.header.History(e.streamID()).Limited
}

// traces returns what stream, ledger, slot and publication show of a relay that has ever served the tables.
func (c *Comparison) traces() verdict.Traces {
	return verdict.Traces{
		WholeStream: c.Selection.wholeStream() && c.Unreadable == nil,
		Messages:    c.messagesRead > 0,
		OwnMessage:  !c.firstOwn.IsZero(),
		Ledger:      c.hadChunks || !c.header.Inherited, // a header that was never stored reads as Inherited
		Slot:        c.State.Slot != nil || c.State.Served(c.Slot),
		Publication: c.State.Publication != nil,
	}
}

// disturbed reports whether a restore or a promotion cannot be ruled out. Either takes the slot away, or breaks its
// continuity. So do some harmless changes, which then only make the rules compare more content.
func (e *Evidence) disturbed() bool { return e.SlotGone || e.slotDistrust != "" }

// rowFacts returns what the rules may ask about a group's row, apart from the evidence under its id.
func (e *Evidence) rowFacts(g *group) verdict.Row {
	r := g.row
	t := &e.Rows.Tables[g.row.Source]
	_, parked := e.parked[r.Key]
	// Late means that the wait for the slot has run out, and the slot is then known to have confirmed only the
	// transactions older than passed. afterHoles is the oldest transaction with a row whose message follows all holes.
	return verdict.Row{
		Created: r.Created, Stamp: uint32(r.Stamp), UUID: r.UUID, Shared: g.shared, Parked: parked,
		ParkedAsReused: parked && e.reused[r.Key],
		RandomID:       e.Rows.RandomID(r),
		Unrepeatable:   e.Rows.Unique && e.Rows.RandomID(r),
		Unconfirmed:    e.Late && !e.Rows.Older(r.Xmin, e.passed),
		BeforeBaseline: !t.Zoneless && r.Created < e.header.Since.UnixMicro(),
		Forgotten:      e.header.HasForgotten(r.Created),
		Table: verdict.Table{
			Baseline: e.hasBaseline[r.Source], Served: t.Served, Published: t.Catalog.Published,
			Undated: t.Created == "", Zoneless: t.Zoneless,
		},
		Age: verdict.Age{
			BeforeJoin: e.Rows.Older(r.Xmin, t.Joined), AfterJoin: e.Rows.Older(t.Joined, r.Xmin),
			AfterHoles: e.afterHoles != 0 && e.Rows.Older(e.afterHoles, r.Xmin),
		},
	}
}

// evidenceOf appends the evidence of a group to all, in the order of its proofs. It adds what was not known when each
// proof was read, such as what has become of a receipt's message.
func (e *Evidence) evidenceOf(g *group, all []verdict.Evidence) []verdict.Evidence {
	for i := range g.proofs {
		p := &g.proofs[i]
		piece := p.Evidence
		piece.Current = p.stream() == e.streamID()
		// An event that committed after the rows were read can be that of a newer row with the id.
		piece.Late = e.Selection.rows.SameIDs && piece.Committed > e.Rows.Now.UnixMicro()
		switch piece.Source {
		case verdict.Receipt:
			piece.Says = e.whereabouts(p).Fate()
			// A duplicate ack must be compared with the first ack, whose receipt may have expired.
			piece.Unproved = p.duplicate && piece.Current && piece.Sequence <= e.header.ForgottenThrough
		case verdict.Message:
			piece.Doubted = !piece.Foreign && e.transactionOf(g, p).Doubtful()
		default:
		}
		all = append(all, piece)
	}
	verdict.Prepare(all, g.shared)
	return all
}

// whereabouts returns the facts that tell what became of a receipt's message, supposing that it was not read.
func (e *Evidence) whereabouts(receipt *proof) verdict.Whereabouts {
	history := e.header.History(receipt.stream())
	sequence := receipt.Sequence
	current := receipt.stream() == e.streamID()
	// A stream whose creation time NATS has reset has a new id and its old history. Its earlier receipts are not
	// current, although it was not deleted.
	deleted := history.Stream != e.streamID()
	// The receipt is of a former stream, and later than its last observation, so only the limits of that time are
	// known.
	unobserved := !current && sequence > history.LastSeq && history.MayHaveRemoved(receipt.entry(), e.Rows.Now)
	// In a stream that removes messages from anywhere, ExpiredThrough also covers sequences from FirstSeq on. If such a
	// stream was deleted, nothing tells whether their messages had left before, which makes them Undecidable.
	return verdict.Whereabouts{
		Lost:        history.Lost(receipt.Chunk, sequence),
		Unseen:      errors.Is(e.Unreadable, errNoConnection),
		BeyondEnd:   current && sequence > e.Observed.LastSeq,
		Unread:      current && sequence > e.Observed.Head() && !e.scanned.Has(sequence),
		Undecidable: deleted && history.FirstSeq <= sequence && sequence <= history.ExpiredThrough,
		Explained:   history.Expired(receipt.entry()),
		Doubtful:    sequence <= history.DoubtfulThrough || unobserved,
	}
}
