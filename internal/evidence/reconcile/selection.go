package reconcile

import (
	"errors"
	"time"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
)

// Selection says which rows a comparison reads, and which messages. Each kind of caller has a constructor.
type Selection struct {
	rows      rowset.Query
	extra     []rowset.Table // further relations to read
	horizon   *Horizon       // nil unless the selection leaves out the rows that the audit has verified
	shortPath *PathFacts     // nil unless an automatic repair takes the short path
	index     ledger.Index   // the caller's copy of the ledger's segments; nil if the comparison must read them
	glance    bool           // the first look is the only one: see Verdict.Unproved

	obstacle    string // why an automatic repair does not take the short path
	wholeLedger bool   // there is no first look, although only some rows are selected
	unlocked    bool   // retention can delete a row, and the leader its receipt, while the comparison lasts

	depth depth
	since time.Time // limits depth everything to the messages that were stored since then
	after *uint64   // the rows were probably stored after this sequence, so older messages are read last

	id   string // the only one that is selected
	hint uint64 // the sequence of its message; 0 if not known
	most uint64 // messages to read; 0: any number
}

// depth is how much of the stream a comparison reads. Each includes the ones before it.
type depth int

const (
	unaccounted depth = iota // the sequences that the ledger does not account for
	receipted                // the messages for which the selected rows have receipts
	everything
)

// Everything selects, for repair and accept, all rows of one snapshot and all messages; or those since a time, unless
// that is zero.
func Everything(since time.Time) Selection {
	s := Selection{rows: rowset.Query{Consistent: true}, depth: everything, since: since}
	if !since.IsZero() {
		s.rows.Filter = func(t rowset.Table) string { return t.MayBeSince(since) }
	}
	return s
}

// Briefly is Everything for verify, with a snapshot that ends once the rows are read. Retention can then delete a row,
// and the leader its receipt, before the evidence is read. So the caller must check that a row is unchanged before it
// reports a fault of it, and start again with Everything after [rowset.ErrChanged].
func Briefly(since time.Time) Selection {
	s := Everything(since)
	s.rows.Brief = true
	return s
}

// unverified selects, for the automatic repair, the rows of one snapshot that lie beyond the audit's horizon, and all
// messages without a receipt. It selects all rows if h is nil, or if the ledger or the stream no longer supports h.
func unverified(h *Horizon, obstacle string) Selection {
	s := Selection{rows: rowset.Query{Consistent: true}, horizon: h, obstacle: obstacle}
	if h != nil {
		s.rows.Filter = h.Unverified
	}
	return s
}

// widerError ends a comparison whose evidence does not support its selection. [Run] then begins again with another.
type widerError struct{ Selection }

func (*widerError) Error() string { return "the audit's last result no longer holds" }

// Unsent selects, for sending late events, the rows of a slice in one snapshot.
func Unsent(rows rowset.Slice) Selection {
	return Selection{rows: rowset.Query{Consistent: true, Indexed: true, Filter: rows.Filter}, wholeLedger: true}
}

// ErrMost is the error of a comparison of one event that would have to read more messages than it may.
var ErrMost = errors.New("the event may be behind the messages that were read")

// Event selects, for trace, the rows with one id. hint is the sequence of its message, or 0. most bounds the messages
// that are read, unless it is 0.
func Event(id string, hint, most uint64) Selection {
	filter := func(t rowset.Table) string { return t.Column(outbox.ColumnID) + " = " + quote.SQL(id) }
	rows := rowset.Query{Filter: filter, Indexed: true}
	return Selection{rows: rows, depth: receipted, id: id, hint: hint, most: most}
}

// Old selects, for retention, the rows that meet an SQL condition, also in partitions that it has begun to detach. The
// other rows with their ids are compared too, since a receipt may be theirs.
func Old(filter func(rowset.Table) string, detached []rowset.Table) Selection {
	return Selection{rows: rowset.Query{Filter: filter, SameIDs: true}, extra: detached, depth: receipted}
}

// OldSlice is Old for a condition that an index serves. It reads only the evidence around the rows' times, so a row
// that this does not settle is [Verdict.Unproved]. index is the [Evidence.Index] of the previous slice, which the
// comparison takes over and extends, or nil for the first.
func OldSlice(filter func(rowset.Table) string, detached []rowset.Table, index ledger.Index) Selection {
	s := Old(filter, detached)
	s.rows.Indexed = true
	s.index = index
	s.glance = true
	return s
}

// Recent selects, for the audit, the rows that meet an SQL condition which an index serves, and which were probably
// stored after a sequence. index is the leader's copy, which [Comparison.ReviseSegments] keeps current.
func Recent(filter func(rowset.Table) string, after uint64, index ledger.Index) Selection {
	return Selection{rows: rowset.Query{Filter: filter, Indexed: true}, after: &after, index: index}
}

// Slice selects, for the audit, the rows of one slice. index is as for [Recent].
func Slice(rows rowset.Slice, index ledger.Index) Selection {
	return Selection{rows: rowset.Query{Filter: rows.Filter, Indexed: true}, index: index, unlocked: true}
}

// Accounts selects, for the audit, no row and the whole ledger, which shows the sequences that it does not account for.
func Accounts() Selection {
	return Selection{rows: rowset.Query{Filter: rowset.NoRows().Filter, Indexed: true}, wholeLedger: true}
}

// Sweep selects, for the audit, all rows: those of a finished scan, or those of a new snapshot if scan is nil.
func Sweep(scan *rowset.Scan) Selection {
	return Selection{rows: rowset.Query{Scan: scan, Consistent: scan == nil}, unlocked: scan != nil}
}

// AllRows reports whether no condition selects the rows.
func (s *Selection) AllRows() bool { return s.rows.Filter == nil }

// Consistent reports whether the rows are those of one snapshot.
func (s *Selection) Consistent() bool { return s.rows.Consistent }

// BeyondHorizon reports whether the rows are those that the audit has not verified, or the lookback that stands in for
// them.
func (s *Selection) BeyondHorizon() bool { return s.horizon != nil }

// OnShortPath reports whether an automatic repair takes the short path, so that a sweep must follow.
func (s *Selection) OnShortPath() bool { return s.shortPath != nil }

// Obstacle returns why an automatic repair takes the long path.
func (s *Selection) Obstacle() string { return s.obstacle }

// ReadsStream reports whether the messages are read even where the ledger accounts for them.
func (s *Selection) ReadsStream() bool { return s.depth == everything }

func (s *Selection) wholeStream() bool { return s.ReadsStream() && s.since.IsZero() }

// exhaustive reports whether the selection has every row that may still lack a verdict, so that the comparison can
// close the holes. Any other selection is a few rows, whose evidence is first sought where their times suggest.
func (s *Selection) exhaustive() bool { return s.AllRows() || s.BeyondHorizon() }
