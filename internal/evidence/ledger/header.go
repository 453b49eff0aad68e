package ledger

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/internal/postgres/state"
)

// Header says how to read a slot's ledger.
type Header struct {
	// Since is when the first baseline was taken. An event of the slot from before proves that the slot was not new.
	Since time.Time `json:"since,omitzero"`
	// Inherited means that the slot is older than its ledger, so the publication's comment stands in for a baseline.
	Inherited bool `json:"inherited"`
	// Unmarked means that such a ledger began while the slot had no record. Both may have been erased, and an old copy
	// of the record that returns knows nothing of what the erased ledger had found.
	Unmarked bool `json:"unmarked,omitempty"`
	// UnrecordedThrough is the last sequence that was stored before a leader wrote receipts. Only up to there can the
	// slot stand in for them.
	UnrecordedThrough uint64 `json:"unrecorded_through"`
	// Stale means that state was lost or restored since the last observation.
	Stale   bool            `json:"stale"`
	Streams []StreamHistory `json:"streams"` // the most recently observed last

	Era history.Era `json:"era,omitzero"`
	// Forgotten are the values of created_at whose entries have expired or could not be written, and ForgottenThrough
	// is the highest sequence of the former, in the stream that was observed last.
	Forgotten        []Span `json:"forgotten,omitempty"`
	ForgottenThrough uint64 `json:"forgotten_through,omitempty"`
	// Doubt is why the slot could not stand in for receipts when the ledger was begun; "" if it could.
	Doubt string `json:"doubt,omitempty"`
	// RolledBack is the last time that stored events were found to be rolled back.
	RolledBack Rollback `json:"rolled_back,omitzero"`
	// Unrepaired means that a row may depend on a loss, or on a Removed entry that stands beside its receipt.
	Unrepaired bool `json:"unrepaired,omitempty"`
}

// Distrust returns why the slot cannot stand in for receipts, whatever its record says now; "" if it can.
func (h *Header) Distrust() string {
	if h.Inherited && h.Unmarked {
		return "the slot had no record when the ledger began"
	}
	return ""
}

// Rollback describes the stored events whose transactions a failover or a restore has undone.
type Rollback struct {
	Events uint64    `json:"events"`
	Found  time.Time `json:"found"`

	// The rest says where the events are, so that their list outlasts the log. An earlier release stores none of it.
	Stream   string   `json:"stream,omitempty"`
	StreamID StreamID `json:"stream_id,omitempty"`
	First    uint64   `json:"first,omitempty"`
	Last     uint64   `json:"last,omitempty"`
	Subjects string   `json:"subjects,omitempty"` // a filter that matches all of them; "" if there is none
	Inexact  string   `json:"inexact,omitempty"`  // how the messages there differ from those events; "" if they do not
}

// LastRollback returns RolledBack. If the stream was recreated since, it leaves out where the events were, because
// those sequences now have other events.
func (h *Header) LastRollback() Rollback {
	r := h.RolledBack
	if n := len(h.Streams); n > 0 && h.Streams[n-1].of(r.StreamID) {
		return r
	}
	return Rollback{Events: r.Events, Found: r.Found}
}

// SameEvents reports whether two findings are of one rollback.
func (r Rollback) SameEvents(other Rollback) bool {
	r.Found = other.Found
	r.Inexact = other.Inexact
	return r == other
}

// ReaderVersion keeps a release that does not know losses from reading the ledger while a row depends on one. It would
// take the row's message for expired in the end, and delete the row.
func (h Header) ReaderVersion() int {
	if h.Unrepaired {
		return 2
	}
	return 1
}

// HasForgotten reports whether the entries of rows with a created_at have expired.
func (h *Header) HasForgotten(created int64) bool {
	return slices.ContainsFunc(h.Forgotten, func(s Span) bool { return s.Has(created) })
}

// mostForgotten bounds Forgotten. Neighbouring spans are joined unless a row lies between them.
const mostForgotten = 64

// Forget notes that the table has no row in a span whose entries expire. A row that turns up in the span later is
// unknown, and not missing, because it may have had a receipt. The span replaces those that it contains.
func (h *Header) Forget(s Span) {
	if s.Empty() {
		return
	}
	spans := append(slices.DeleteFunc(slices.Clone(h.Forgotten), func(old Span) bool { return s.Union(old) == s }), s)
	if len(spans) > mostForgotten { // the two oldest become one, which doubts too many rows rather than too few
		spans[1] = spans[0].Union(spans[1])
		spans = spans[1:]
	}
	h.Forgotten = spans
}

// Unrecorded is the UnrecordedThrough of a slot whose leaders have never written receipts.
const Unrecorded = math.MaxInt64

// mostStreams bounds Streams, which gets another history each time the stream is deleted and created again.
const mostStreams = 8

func section() state.Section[Header] { return state.Section[Header]{Name: "ledger", Version: 2} }

// Header reads the header. had tells whether the slot is known to have had a ledger. The result is also valid beside
// [state.ErrUnavailable].
func (l Ledger) Header(ctx context.Context, had bool) (Header, error) {
	r, err := section().Load(ctx, l.Conn, l.Slot)
	return trusted(r, had && !errors.Is(err, state.ErrDenied)), err
}

// Update lets change modify the header, and stores the result. change gets only what the stored header can be trusted
// for. It runs inside the transaction, and may write chunks. had tells whether the slot is known to have had a ledger.
func (l Ledger) Update(ctx context.Context, had bool, change func(*Header) error) error {
	return section().Update(ctx, l.Conn, l.Slot, func(r *state.Record[Header]) error {
		if r.Restored { // a logical copy can have left the sequence of the chunks' ids behind
			if err := l.advanceIDs(ctx); err != nil {
				return err
			}
		}
		r.Value = trusted(*r, had)
		return change(&r.Value)
	})
}

// trusted returns the header to work with, which is the stored one unless that is missing or comes from a logical
// restore. had tells whether the slot is known to have had a ledger.
func trusted(r state.Record[Header], had bool) Header {
	switch {
	// The header was restored, or has been lost. Inherited and UnrecordedThrough are left zero, so the slot never
	// stands in for a baseline or for receipts.
	case r.Restored, !r.Found && had:
		return Header{
			Since: r.Value.Since, Streams: r.Value.Streams, Stale: true, Unrepaired: r.Value.Unrepaired,
			Forgotten: r.Value.Forgotten, ForgottenThrough: r.Value.ForgottenThrough,
		}
	// There has never been a header: the slot is older than its ledger, and no leader has written receipts yet.
	case !r.Found:
		return Header{Inherited: true, UnrecordedThrough: Unrecorded}
	}
	return r.Value
}

// Observe adds an observation to the history of its stream, or begins one. It moves that history to the end of Streams,
// which is the place of the stream that was observed last, and clears Stale.
func (h *Header) Observe(o Observation) {
	before := h.History(IDOf(o.Created))
	// An unknown id need not be another stream: NATS can reset the creation time of the one that was observed last.
	if n := len(h.Streams); before.Stream == 0 && n > 0 && h.Streams[n-1].continuedBy(o) {
		before = h.Streams[n-1]
	}
	next := before.observe(o, h.Stale)
	if n := len(h.Streams); n > 0 && !next.of(h.Streams[n-1].Stream) {
		// Another stream takes over, and the header's ForgottenThrough is a sequence of the previous one. That stream's
		// history keeps it, in case the stream returns. The header gets what the other has kept, 0 for a new stream.
		h.Streams[n-1].ForgottenThrough = h.ForgottenThrough
		h.ForgottenThrough = next.ForgottenThrough
	}
	others := slices.DeleteFunc(h.Streams, func(old StreamHistory) bool { return next.of(old.Stream) })
	if len(others) >= mostStreams { // the stream that was observed longest ago makes room
		others = others[1:]
	}
	h.Streams = slices.Concat(others, []StreamHistory{next})
	h.Stale = false
}

// History returns the history of a stream, the zero value if it was never observed.
func (h *Header) History(id StreamID) StreamHistory {
	for i := range h.Streams {
		if h.Streams[i].of(id) {
			return h.Streams[i]
		}
	}
	return StreamHistory{}
}
