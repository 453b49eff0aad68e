package reconcile

import (
	"slices"

	"github.com/relay/relay/internal/ledger"
)

// Kind is what became of a row's event.
type Kind uint8

// The kinds.
const (
	Unknown  Kind = iota // there is no evidence either way
	Stored               // the stream has it
	Expired              // it was stored, and the stream removed it by its own rules
	Accepted             // the operator has given it up
	Presumed             // the slot passed it before a leader wrote receipts
	Pending              // the slot has yet to deliver it
	Missing              // it was never stored
	Removed              // it was stored, and then purged, deleted or lost
	Reused               // another event was stored under its id
	Earlier              // its row existed before relay served the table
	Kinds
)

// Settled reports whether the row is no longer needed.
func (k Kind) Settled() bool { return k == Stored || k == Expired || k == Accepted || k == Presumed }

// Verdict is the result for one row.
type Verdict struct {
	Row
	Kind     Kind
	Parked   bool // a relay has skipped an event with this id
	Recorded bool // the ledger has an entry for the id
	Shared   bool // another compared row has the id
	by       proof
}

// Sequence returns where the event, or the other event of a reused id, is or was stored.
func (v Verdict) Sequence() uint64 { return v.by.Sequence }

// Committed returns the commit time of a stored event in Unix microseconds, 0 if it is not known.
func (v Verdict) Committed() int64 { return v.by.Committed }

// judge decides about a row whose receipts are all about this very event: see [Comparison.suspicion].
func (c *Comparison) judge(g group) Verdict {
	v := Verdict{Row: *g.row, Shared: g.shared}
	_, v.Parked = c.parked[v.Key]
	var found [Kinds]*proof
	seen := false
	for i := range g.proofs {
		p := &g.proofs[i]
		kind := c.meaning(g, p)
		v.Recorded = v.Recorded || p.from == fromLedger
		if seen = seen || p.from == fromStream; found[kind] == nil || found[kind].Sequence < p.Sequence {
			found[kind] = p
		}
	}
	unconfirmed := c.Late && !c.older(v.Xmin, c.passed)
	switch {
	case seen:
		v.Kind = Stored
	case found[Accepted] != nil && found[Pending] == nil:
		v.Kind = Accepted
	case found[Stored] != nil:
		v.Kind = Stored
	case found[Expired] != nil:
		v.Kind = Expired
	case found[Pending] != nil && !c.SlotGone:
		v.Kind = Pending
	case found[Presumed] != nil && !v.Parked:
		v.Kind = Presumed
	case found[Reused] != nil:
		v.Kind = Reused
	case found[Removed] != nil && !c.mayHaveExpired(found[Removed]):
		v.Kind = Removed
	case found[Earlier] != nil && found[Removed] == nil && found[Unknown] == nil && !v.Parked:
		v.Kind = Earlier
	case unconfirmed:
		v.Kind = Pending
	case found[Removed] != nil, found[Unknown] != nil:
		v.Kind = Unknown
	default:
		v.Kind = c.withoutEvidence(v)
	}
	if p := found[v.Kind]; p != nil {
		v.by = *p
	}
	return v
}

// meaning returns what one proof says by itself.
func (c *Comparison) meaning(g group, p *proof) Kind {
	switch {
	case p.from == fromSlot:
		return Pending
	case p.from == fromStream:
		return Stored
	case (p.Kind == ledger.Accepted || p.Kind == ledger.Presumed) && (g.shared || !g.row.uuid) && p.Committed != g.row.Created:
		return Unknown // about another row with this id
	case p.Kind == ledger.Earlier && !c.predates(g):
		return Unknown
	}
	switch p.Kind {
	case ledger.Receipt:
		return c.fate(p)
	case ledger.Removed:
		return Removed
	case ledger.Accepted:
		return Accepted
	case ledger.Presumed:
		return Presumed
	case ledger.Reused:
		return Reused
	case ledger.Earlier:
		if c.firstOwn.IsZero() || !c.firstOwn.Before(c.header.Since) { // else the baseline took a gap for a first set-up
			return Earlier
		}
	default:
	}
	return Unknown
}

// predates reports whether the row is one that the baseline has seen. Only its created_at tells it from a later row with its id.
func (c *Comparison) predates(g group) bool {
	old := !c.Tables[g.row.Source].Zoneless && g.row.Created < c.header.Since.UnixMicro() // the column or its type may have changed
	return old || g.row.uuid && !g.shared || slices.ContainsFunc(g.proofs, func(p proof) bool {
		return p.Kind == ledger.Earlier && (p.Committed == g.row.Created || p.Committed == 0)
	})
}

// fate tells what became of a receipt's message, supposing that the scan has not seen it.
func (c *Comparison) fate(receipt *proof) Kind {
	history, current := c.header.History(receipt.stream), receipt.stream == c.streamID()
	switch sequence := receipt.Sequence; {
	case c.nc == nil:
		return Stored
	case current && sequence > c.Observed.LastSeq:
		return Removed
	case current && sequence > c.Observed.Head() && !c.scanned.Has(sequence):
		return Stored
	case history.Stream != c.streamID() && history.FirstSeq <= sequence && sequence <= history.ExpiredThrough:
		return Unknown // consumed or superseded, or else deleted with its stream
	case history.Expired(receipt.Entry):
		return Expired
	case sequence <= history.DoubtfulThrough, !current && (history.Limited || history.Stream == 0) && history.LastSeq < sequence:
		return Unknown
	}
	return Removed
}

// mayHaveExpired reports whether an event may have been stored without a receipt, and removed by the stream's rules, since
// it was last seen.
func (c *Comparison) mayHaveExpired(last *proof) bool {
	after := uint64(0)
	if last != nil && last.stream == c.streamID() {
		after = last.Sequence
	}
	return c.hole > after && (c.Unreadable != nil || c.header.History(c.streamID()).Limited)
}

// withoutEvidence judges a row that the slot has passed, and about which neither stream nor ledger says anything.
func (c *Comparison) withoutEvidence(v Verdict) Kind {
	t := &c.Tables[v.Source]
	switch {
	case c.New:
		return Earlier
	case v.Parked && (!c.mayHaveExpired(nil) || c.unrecorded()):
		return Missing
	case !t.baseline:
		if kind, owed := c.byComment(v.Row); !owed {
			return kind
		}
	}
	switch {
	case !c.mayHaveExpired(nil), c.unrecorded() && c.afterHoles(v.Row):
		return Missing
	case c.presumable(v.Row):
		return Presumed
	}
	return Unknown
}
