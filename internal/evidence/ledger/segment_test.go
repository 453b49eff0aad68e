package ledger

import (
	"reflect"
	"slices"
	"testing"

	"github.com/relay/relay/stream"
)

// A segment expires once no row lies in its span, so that must have the created_at of every entry (I11).
func TestSealedSegmentDescribesAllItsChunks(t *testing.T) {
	t.Parallel()
	undated := Chunk{Stream: 1}
	undated.Add(Entry{Kind: Unknown, Committed: 90}, 0)
	undated.Add(Entry{Kind: Unknown, Committed: 70}, 60)
	a := newAgingLedger(t)
	for name, c := range map[string]struct {
		chunks []Chunk
		want   Segment
	}{
		"the first and the last chunk are the extremes": {
			[]Chunk{receiptsAt(1, 8, 9), receiptsAt(1, 5), receiptsAt(1, 2, 3)},
			Segment{Range: Range{2, 9}, Created: Span{2, 9}},
		},
		"an entry without a time": {
			[]Chunk{receiptsAt(1, 4), undated, receiptsAt(1, 5)},
			Segment{Range: Range{4, 5}, Created: Span{4, 90}, Undated: true},
		},
		"chunks without entries": {
			[]Chunk{{Baseline: "t"}, receiptsAt(1, 4), {Stream: 1, Range: Range{1, 9}}},
			Segment{Range: Range{4, 4}, Created: Span{4, 4}},
		},
	} {
		a.reset()
		// A chunk of another stream ends the segment.
		a.must(a.Write(t.Context(), append(c.chunks, receiptsAt(2, 100))...))
		var view View
		began := a.text(`pg_current_xact_id()`)
		a.must(a.Refresh(t.Context(), &view))
		if len(view.Index) != 1 {
			t.Fatalf("%s: %d segments", name, len(view.Index))
		}
		got := view.Index[0]
		if a.text(`$1::bigint > $2::text::bigint AND $3 > now() - interval '1 h'`, got.SealedBy, began, got.SealedAt) != "true" {
			t.Errorf("%s: sealed by %d at %v, which is not after transaction %s", name, got.SealedBy, got.SealedAt, began)
		}
		c.want.Through = 1002
		c.want.Stream = 1
		c.want.SealedAt = got.SealedAt
		c.want.SealedBy = got.SealedBy
		if got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

// A segment that describes only some of its chunks would expire too early.
func TestSegmentWithAnUnreadableChunkIsNotSealed(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	a.must(a.Write(t.Context(), receiptsAt(1, 1), receiptsAt(1, 2), receiptsAt(2, 3)))
	a.exec(`UPDATE relay_state.ledger SET first_seq = -1 WHERE id = 1`)
	err := a.Refresh(t.Context(), &a.view)
	if sealed := a.text(`SELECT count(*) FROM relay_state.ledger WHERE id < 0`); err == nil || sealed != "0" {
		t.Errorf("%s segments are sealed, and the error is %v", sealed, err)
	}
}

// Whatever lies just behind the size of a segment belongs to the next one.
func TestSegmentsLeaveOutNoChunk(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	var all []Chunk
	for i := range uint64(2*segmentChunks + 1) {
		all = append(all, receiptsAt(1, i+1))
	}
	a.must(a.Write(t.Context(), all...))
	a.must(a.Refresh(t.Context(), &a.view))
	var got []Span
	for _, s := range a.view.Index {
		got = append(got, Span{s.After + 1, s.Through}, s.Created) // each chunk's id is its created_at
	}
	first := Span{1, segmentChunks}
	second := Span{segmentChunks + 1, 2 * segmentChunks}
	if want := []Span{first, first, second, second}; !slices.Equal(got, want) {
		t.Errorf("the ids and times of the segments are %v, want %v", got, want)
	}
}

// Only successive passes over all rows, which began after the seal, let a segment expire (I11).
func TestRevisionOfASegment(t *testing.T) {
	const sealedBy = 100
	for name, c := range map[string]struct {
		unseen int
		rows   []int64 // that need the segment, by created_at
		xmin   uint64
		want   Segment
	}{
		"no row needs it":          {xmin: sealedBy + 1, want: Segment{Created: Span{10, 20}, Unseen: 1}},
		"nor at the second pass":   {unseen: 1, xmin: sealedBy + 1, want: Segment{Created: Span{10, 20}, Unseen: 2}},
		"a row may not be visible": {unseen: 1, xmin: sealedBy, want: Segment{Created: Span{10, 20}, Unseen: 1}},
		"the pass has read some":   {unseen: 1, want: Segment{Created: Span{10, 20}, Unseen: 1}},
		"a row turns up": {
			unseen: 1, rows: []int64{15}, xmin: sealedBy + 1, want: Segment{Created: Span{10, 20}},
		},
		"in a pass over some rows":  {unseen: 2, rows: []int64{15}, want: Segment{Created: Span{10, 20}}},
		"rows have got other times": {rows: []int64{30, 5, 15}, want: Segment{Created: Span{5, 30}}},
		"a row has lost its time":   {rows: []int64{0, 15}, want: Segment{Created: Span{10, 20}, Undated: true}},
		"the only row has lost that": {
			rows: []int64{0}, xmin: sealedBy + 1, want: Segment{Created: Span{10, 20}, Undated: true},
		},
	} {
		var need Need
		for _, created := range c.rows {
			need.Add(created)
		}
		c.want.SealedBy = sealedBy
		s := Segment{Created: Span{10, 20}, SealedBy: sealedBy, Unseen: c.unseen}
		if got := s.Revised(need, c.xmin); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
	if got := (Segment{Undated: true}).Revised(Need{seen: true, created: Span{1, 1}}, 0); !got.Undated {
		t.Error("one row with a time has dated all entries")
	}
}

func TestIndexFindsEachChunk(t *testing.T) {
	index := Index{{After: 0, Through: 2}, {After: 2, Through: 4}, {After: 6, Through: 8}, {After: 8, Through: 9}}
	for chunk, want := range []int{-1, 0, 0, 1, 1, -1, -1, 2, 2, 3, -1} {
		if got := index.Of(int64(chunk)); got != want {
			t.Errorf("chunk %d is in segment %d, want %d", chunk, got, want)
		}
	}
	for wanted := range 1 << len(index) { // a bit for each segment
		runs := index.Select(func(s *Segment) bool { return wanted>>index.Of(s.Through)&1 == 1 })
		for chunk := int64(1); chunk <= 10; chunk++ {
			at := index.Of(chunk)
			want := chunk == 10 || at >= 0 && wanted>>at&1 == 1
			if got := slices.ContainsFunc(runs, func(ids IDs) bool { return ids.has(chunk) }); got != want {
				t.Errorf("segments %04b: chunk %d is selected: %t", wanted, chunk, got)
			}
		}
	}
}

// Without its entries, a chunk counts as accounting for its whole range. So one with a hole must bring them (I11).
func TestSearchForOneEventGetsTheChunksWithHoles(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	a.must(a.Write(t.Context(), receiptsAt(1, 1, 2), receiptsAt(1, 3, 5), receiptsAt(1, 6, 7)))
	entries := map[int64]int{}
	a.must(a.Read(t.Context(), Since(0), &stream.Key{7, 1}, func(c *Chunk) error {
		entries[c.ID] = c.Len()
		return nil
	}))
	if want := map[int64]int{1: 0, 2: 2, 3: 2}; !reflect.DeepEqual(entries, want) {
		t.Errorf("the chunks have %v entries, want %v", entries, want)
	}
}

func TestSpansIncludeTheirEnds(t *testing.T) {
	s := Span{10, 20}
	for at, want := range map[int64]bool{9: false, 10: true, 20: true, 21: false} {
		if s.Has(at) != want || s.Overlaps(Span{at, at}, 0) != want || !s.Overlaps(Span{at, at}, 1) {
			t.Errorf("%v is wrong about %d", s, at)
		}
	}
}
