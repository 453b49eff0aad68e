package reconcile

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/stream"
)

// group is a row and the evidence about its id.
type group struct {
	row       *rowset.Row // nil for evidence without a row
	proofs    []proof
	shared    bool // other rows have the id
	revisited bool // one of them was visited before, with the same proofs
}

// mostProofs bounds the evidence about one id. The newest is kept.
const mostProofs = 1024

// join merges rows and evidence by id. It visits each row with the evidence about its id, and once each id that has
// evidence and no row. A group is valid during the call.
func (e *Evidence) join(ctx context.Context, visit func(group) error) error {
	rows := e.Rows.Sorted()
	proofs := e.proofs.Sorted()
	var g group
	var row rowset.Row
	for done := uint64(0); ctx.Err() == nil; {
		r := rows.Peek()
		p := proofs.Peek()
		if r == nil && p == nil {
			break
		}
		// A row that was read only for its id sorts after the selected rows with that id, and is visited with them. One
		// that comes first has no selected row, and is skipped.
		if r != nil && r.OnlySameID {
			rows.Pop()
			continue
		}
		key := lowerKey(r, p)
		g = group{proofs: popProofs(proofs, key, g.proofs[:0])}
		if err := cmp.Or(rows.Err(), proofs.Err()); err != nil {
			return err
		}
		if r == nil || r.Key != key { // evidence without a row
			if err := visit(g); err != nil {
				return err
			}
			continue
		}
		// Each row with this id is visited with the same proofs.
		for first := true; r != nil && r.Key == key; first = false {
			row = rows.Pop()
			r = rows.Peek()
			g.row = &row
			g.revisited = !first
			g.shared = !first || r != nil && r.Key == key
			done++
			e.progress.Count("comparing", done, e.Rows.Len())
			if err := visit(g); err != nil {
				return err
			}
		}
	}
	return cmp.Or(rows.Err(), proofs.Err(), ctx.Err())
}

// popProofs moves the proofs with a key from the front of a cursor to buffer, and keeps the last mostProofs of them.
func popProofs(from *extsort.Cursor[proof], key stream.Key, buffer []proof) []proof {
	for p := from.Peek(); p != nil && p.Key == key; p = from.Peek() {
		if len(buffer) == mostProofs { // the proof with the lowest sequence makes room
			buffer = buffer[1:]
		}
		buffer = append(buffer, from.Pop())
	}
	return buffer
}

// lowerKey returns the key that comes first. Either the row or the proof may be nil.
func lowerKey(r *rowset.Row, p *proof) stream.Key {
	if r != nil && (p == nil || bytes.Compare(r.Key[:], p.Key[:]) <= 0) {
		return r.Key
	}
	return p.Key
}

func (g *group) has(source verdict.Source) bool {
	return slices.ContainsFunc(g.proofs, func(p proof) bool { return p.Source == source })
}

// hasReceiptAt reports whether the ledger has a receipt for the sequence of a message.
func (g *group) hasReceiptAt(message *proof) bool {
	return slices.ContainsFunc(g.proofs, func(p proof) bool {
		return p.Source == verdict.Receipt && p.Stream == message.Stream && p.Sequence == message.Sequence
	})
}
