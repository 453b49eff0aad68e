package ledger

import (
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/stream"
)

// A restored header keeps what speaks against a deletion, and loses what lets the slot stand in for receipts.
func TestWhatAHeaderIsTrustedFor(t *testing.T) {
	doubts := Header{
		Since: time.Unix(1, 0), Streams: []StreamHistory{{Stream: 1}}, Unrepaired: true,
		Forgotten: []Span{{1, 2}}, ForgottenThrough: 3,
	}
	stored := doubts
	stored.Inherited = true
	stored.UnrecordedThrough = 9
	doubts.Stale = true
	for name, c := range map[string]struct {
		record state.Record[Header]
		had    bool
		want   Header
	}{
		"stored":       {state.Record[Header]{Value: stored, Found: true}, true, stored},
		"restored":     {state.Record[Header]{Value: stored, Found: true, Restored: true}, false, doubts},
		"lost":         {state.Record[Header]{}, true, Header{Stale: true}},
		"never stored": {state.Record[Header]{}, false, Header{Inherited: true, UnrecordedThrough: Unrecorded}},
	} {
		if got := trusted(c.record, c.had); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

// An update must not store a lost header as one that has yet to begin.
func TestLostHeaderStaysLost(t *testing.T) {
	t.Parallel()
	a := newAgingLedger(t)
	for _, when := range []string{"before", "after"} {
		if h, err := a.Header(t.Context(), true); !h.Stale || h.Inherited || err != nil {
			t.Errorf("%s an update: %+v, %v", when, h, err)
		}
		a.must(a.Update(t.Context(), true, func(*Header) error { return nil }))
	}
}

func TestLossVoidsExactlyItsReceipts(t *testing.T) {
	h := Header{Streams: []StreamHistory{{Stream: 1}, {Stream: 2}}}
	h.Lose(Loss{Range: Range{3, 4}, Chunk: 5})
	h.Lose(Loss{Range: Range{8, 8}, Chunk: 7, Rewound: true})
	if len(h.History(1).Losses) > 0 || h.ReaderVersion() != 2 {
		t.Errorf("the former stream has a loss, or an earlier release may read the header: %+v", h)
	}
	history := h.History(2)
	for _, c := range []struct {
		chunk    int64
		sequence uint64
		lost     bool
	}{
		{5, 2, false},
		{5, 3, true},
		{5, 4, true},
		{5, 5, false},
		{6, 3, false},
		{7, 7, false},
		{7, 8, true},
		{7, 99, true},
		{8, 8, false},
	} {
		if got := history.Lost(c.chunk, c.sequence); got != c.lost {
			t.Errorf("sequence %d in chunk %d is lost: %t", c.sequence, c.chunk, got)
		}
	}
	// Purged sequences stay accounted for. Those that the broker issues again do not.
	for chunk, want := range map[int64]Range{5: {1, 7}, 7: {1, 7}, 8: {1, 9}} {
		if got := history.Accounts(&Chunk{ID: chunk, Range: Range{1, 9}}); got != want {
			t.Errorf("chunk %d accounts for %v, want %v", chunk, got, want)
		}
	}
}

// One of the two oldest losses is a rewind when they become one.
func TestRewindOutlastsTheLimitOfLosses(t *testing.T) {
	for rewind := range 2 {
		h := Header{Streams: []StreamHistory{{}}}
		for i := range mostLosses + 1 {
			h.Lose(Loss{Range: Range{5, 6}, Chunk: int64(i + 1), Rewound: i == rewind})
		}
		history := h.Streams[0]
		if got := history.Accounts(&Chunk{ID: 1, Range: Range{1, 9}}); got != (Range{1, 4}) || !history.Lost(1, 9) {
			t.Errorf("loss %d was a rewind, and the first chunk accounts for %v", rewind, got)
		}
	}
}

// The stream that makes room is the one that was observed longest ago, and the others keep their losses.
func TestLossesOutlastTheLimitOfStreams(t *testing.T) {
	var h Header
	for id := range int64(mostStreams + 1) {
		h.Observe(Observation{State: stream.State{Created: time.UnixMicro(id + 1)}})
		h.Lose(Loss{Range: Range{1, 1}, Chunk: 1})
	}
	for id := StreamID(2); id <= mostStreams+1; id++ {
		if !h.History(id).Lost(1, 1) {
			t.Errorf("the loss of stream %d is forgotten", id)
		}
	}
}

// A row may go if its message has expired, and must stay if that was purged. Each case is just at a boundary.
func TestOnlyLimitsExplainAnAbsence(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	const maxPayload, largest = 1000, 1000 + 2048
	counted := stream.State{MaxMsgs: 60, Discard: "old"}
	aged := stream.State{MaxAge: time.Hour}
	queue := stream.State{Retention: "workqueue"}
	for name, c := range map[string]struct {
		before, after stream.State // the stream held 1 to 100, and now holds 91 to 100
		sequence      uint64
		age           time.Duration
		expired       bool
	}{
		"just beyond the count": {before: counted, after: counted, sequence: 40, expired: true},
		"just within the count": {before: counted, after: counted, sequence: 41},
		"a count that refuses": {
			before: stream.State{MaxMsgs: 60}, after: stream.State{MaxMsgs: 60}, sequence: 40,
		},
		"just too old": {
			before: aged, after: aged, sequence: 90, age: 59*time.Minute + time.Second, expired: true,
		},
		"just too young":            {before: aged, after: aged, sequence: 90, age: 59 * time.Minute},
		"old, and behind the first": {before: aged, after: aged, sequence: 91, age: 2 * time.Hour},
		"a change of limits":        {after: aged, sequence: 90, expired: true},
		"behind a change":           {after: aged, sequence: 91},
		"a work queue":              {before: queue, after: queue, sequence: 100, expired: true},
		"beyond a work queue":       {before: queue, after: queue, sequence: 101},
		"just full": {
			before:   stream.State{MaxBytes: largest, Discard: "old"},
			after:    stream.State{MaxBytes: largest, Discard: "old", Bytes: 1},
			sequence: 90, expired: true,
		},
		"just not full": {
			before:   stream.State{MaxBytes: largest + 1, Discard: "old"},
			after:    stream.State{MaxBytes: largest + 1, Discard: "old", Bytes: 1},
			sequence: 90,
		},
		"full, and refusing": {
			before: stream.State{MaxBytes: largest}, after: stream.State{MaxBytes: largest, Bytes: 1}, sequence: 90,
		},
	} {
		observe := func(s stream.State, first uint64) Observation {
			if s.Retention == "" {
				s.Retention = "limits"
			}
			s.Created = now
			s.FirstSeq, s.LastSeq = first, 100
			s.Messages = 101 - first
			return Observation{State: s, At: now, MaxPayload: maxPayload}
		}
		h := StreamHistory{}.observe(observe(c.before, 1), false).observe(observe(c.after, 91), false)
		if got := h.Expired(Entry{Sequence: c.sequence, Committed: now.Add(-c.age).UnixMicro()}); got != c.expired {
			t.Errorf("%s: expired is %t in %+v", name, got, h)
		}
	}
}

// A purge is recorded for the range that these searches find. A receipt that they miss would let its row go.
func TestSearchForReceiptsAgreesWithAList(t *testing.T) {
	t.Parallel()
	const chunks, sequences = 12, 30
	a := newAgingLedger(t)
	random := sandbox.Random(t)
	for round := range sandbox.Scale(4, 16) {
		a.reset()
		loss := Loss{
			Range: Range{1 + random.Uint64N(sequences), 1 + random.Uint64N(sequences)}, Chunk: random.Int64N(chunks),
		}
		r := Receipts{
			Ledger: a.Ledger, History: StreamHistory{Stream: 1, Losses: []Loss{loss}},
			Through: random.Int64N(chunks + 1),
		}
		var stands [sequences + 1]bool
		for id := int64(1); id <= chunks; id++ {
			c := Chunk{Stream: 1, Acked: true}
			if id == chunks-1 {
				c.Stream = 2
			}
			for range 3 {
				e := Entry{Kind: Receipt, Sequence: 1 + random.Uint64N(sequences), Duplicate: random.IntN(8) == 0}
				if random.IntN(8) == 0 {
					e.Kind = Removed
				}
				c.Add(e, 1)
				c.Range = c.With(e.Sequence)
				lost := id <= loss.Chunk && loss.First <= e.Sequence && e.Sequence <= loss.Last
				searched := c.Stream == 1 && (r.Through == 0 || id <= r.Through)
				if searched && !lost && e.Kind == Receipt && !e.Duplicate {
					stands[e.Sequence] = true
				}
			}
			a.store("s", id, c)
			if id%3 == 0 && id < chunks {
				r.Index = append(r.Index, a.sealAs("s", IDs{id - 3, id}))
			}
		}
		var last uint64
		for sequence := uint64(1); sequence <= sequences; sequence++ {
			if stands[sequence] {
				last = sequence
			}
			upTo, err := r.Last(t.Context(), Range{1, sequence})
			a.must(err)
			at, err := r.Last(t.Context(), Range{sequence, sequence})
			a.must(err)
			if upTo.Sequence != last || (at.Sequence != 0) != stands[sequence] {
				t.Fatalf("round %d: found %d up to %d and %d at it, want %d", round, upTo.Sequence, sequence, at.Sequence, last)
			}
		}
		for from := uint64(1); from <= sequences; from += 4 {
			var want Range
			for sequence := from; sequence <= sequences; sequence++ {
				if stands[sequence] {
					want = want.With(sequence)
				}
			}
			holds := func(e Entry) (bool, error) { return e.Sequence >= from, nil }
			got, err := r.Suffix(t.Context(), Range{1, math.MaxInt8}, holds)
			if got != want || err != nil {
				t.Fatalf("round %d: the receipts from %d on are %v, want %v: %v", round, from, got, want, err)
			}
		}
	}
}
