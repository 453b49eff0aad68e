package ledger

import (
	"context"
	"slices"
)

// View is the leader's copy of the index. Keeping it current costs what is new, however old the ledger is. The zero
// value is yet to be read. It belongs to one goroutine.
//
// It can miss that another process has revised or deleted an older segment. That is harmless: a segment only tells a
// reader where to look first, and the leader calls [Ledger.Reread] before it deletes one.
type View struct {
	Index  Index
	Newest int64 // the id of the newest chunk at the last Refresh; 0 if there is none
	// sealed means that the tail up to Newest fills no segment. Refresh then does not read the tail again until it has
	// changed.
	sealed bool
}

// Refresh brings a view up to date: it reads the new segments, and the id of the newest chunk. It then seals the tail,
// which is the chunks that no segment has yet, into segments as far as it fills any.
func (l Ledger) Refresh(ctx context.Context, v *View) error {
	index, err := l.Extend(ctx, v.Index)
	if err != nil {
		return err
	}
	newest, err := l.Newest(ctx)
	if err != nil {
		return err
	}
	unchanged := newest == v.Newest && index.Tail() == v.Index.Tail()
	*v = View{Index: index, Newest: newest, sealed: v.sealed && unchanged}
	if !v.sealed {
		v.Index, v.sealed, err = l.seal(ctx, index)
	}
	return err
}

// Extend returns the index x with the segments that were sealed since it was read. If the last segment of x is no
// longer stored, the ledger was erased or restored, and it reads the whole index anew. Like append, it may
// overwrite x, so the caller must own x and go on with the result.
func (l Ledger) Extend(ctx context.Context, x Index) (Index, error) {
	if len(x) == 0 {
		return l.Index(ctx)
	}
	last := x[len(x)-1]
	// Through-1 includes the last known segment. The transaction that sealed it tells it from another one with its id.
	since, err := l.segments(ctx, Since(last.Through-1))
	if err != nil {
		return nil, err
	}
	if len(since) == 0 || since[0].SealedBy != last.SealedBy {
		return l.Index(ctx)
	}
	return append(x[:len(x)-1], since...), nil
}

// Reread returns a segment as it is stored now, or unchanged if it is gone.
func (l Ledger) Reread(ctx context.Context, s Segment) (Segment, error) {
	stored, err := l.segments(ctx, IDs{s.Through - 1, s.Through})
	if len(stored) == 0 {
		return s, err
	}
	return stored[0], err
}

// Replace notes that a segment was revised.
func (v *View) Replace(s Segment) {
	if at := v.Index.Of(s.Through); at >= 0 {
		v.Index[at] = s
	}
}

// Remove notes that a segment has expired.
func (v *View) Remove(s Segment) {
	if at := v.Index.Of(s.Through); at >= 0 {
		v.Index = slices.Delete(v.Index, at, at+1)
	}
}
