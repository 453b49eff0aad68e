package ledger

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sort"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/state"
)

// A segment is sealed when it reaches one of these sizes. They keep the transaction that deletes it small.
const (
	segmentEntries = ChunkEntries
	segmentChunks  = 512
)

// Segment describes a run of chunks. It proves nothing: it tells a reader which chunks to read first, and the leader
// when they can expire.
//
// It is stored as a row of the ledger with version 2, which earlier releases ignore, and with a negative id, so that
// the primary key finds the segments without reading the chunks.
type Segment struct {
	After   int64    `json:"after"` // it has the chunks with an id above After, up to Through
	Through int64    `json:"through"`
	Stream  StreamID `json:"stream"` // of all its receipts
	Range            // around their sequences

	// Created has the created_at of each entry's row. If Undated, it is an estimate from the commit times, and from the
	// rows that the audit has seen.
	Created Span `json:"created"`
	Undated bool `json:"undated,omitempty"`

	SealedAt time.Time `json:"sealed_at"`
	// SealedBy is a transaction id. A row can have a receipt before others see it, as while its commit waits for a
	// standby, but not once all older transactions have ended.
	SealedBy uint64 `json:"sealed_by"`
	// Unseen counts the successive passes over all rows that have found no row for any entry.
	Unseen int `json:"unseen,omitempty"`
}

// IDs selects the segment's chunks.
func (s *Segment) IDs() IDs { return IDs{s.After, s.Through} }

// describe widens the segment's description so that it covers a chunk. The commit times stand in for the created_at of
// an Undated chunk.
func (s *Segment) describe(c *Chunk) {
	s.Stream = cmp.Or(s.Stream, c.Stream)
	s.Created = s.Created.Union(c.Created)
	s.Undated = s.Undated || c.Undated
	// Empty is about the chunk's range of sequences, and Len about its entries. A chunk can have either without the
	// other.
	if !c.Empty() && c.Len() > 0 {
		s.Range = s.With(c.First).With(c.Last)
	}
	if c.Undated {
		for e := range c.Entries() {
			s.Created = s.Created.With(e.Committed)
		}
	}
}

// Need is what a pass has learned about the rows that need a segment. The zero value has no row.
type Need struct {
	created       Span // has the created_at of those rows
	seen, undated bool // there is such a row; one of them has no created_at
}

// Add adds a row by its created_at, which is 0 if it has none.
func (n *Need) Add(created int64) {
	n.created = n.created.With(created)
	n.seen = true
	n.undated = n.undated || created == 0
}

// Revised returns the segment with what a pass has learned about the rows that need its entries. If there are such
// rows, its span grows to cover them. If the pass shows that there are none, Unseen counts it, and after UnseenPasses
// the segment may expire. xmin is the oldest transaction that was running when the pass began, or 0 if the pass has not
// read every row.
func (s Segment) Revised(n Need, xmin uint64) Segment {
	switch {
	case n.seen: // the created_at of a row can be updated
		s.Created = s.Created.Union(n.created)
		s.Undated = s.Undated || n.undated
		s.Unseen = 0
	case xmin > s.SealedBy: // all rows with an entry in the segment were visible, and the pass has found none
		s.Unseen = min(s.Unseen+1, UnseenPasses)
	}
	return s
}

// UnseenPasses is the number of passes that must find no row for a segment. One is not enough, since it has no snapshot
// and can miss a row that is updated meanwhile.
const UnseenPasses = 2

// AccountedThrough returns the highest sequence of a stream that a chunk accounts for.
func (l Ledger) AccountedThrough(ctx context.Context, x Index, of StreamID) (through uint64, err error) {
	err = l.Conn.QueryRow(ctx, `SELECT coalesce(max(last_seq), 0)`+ofSlot+` AND id > $2 AND stream = $3`,
		pgx.QueryExecModeCacheDescribe, l.Slot, x.Tail().After, of).Scan(&through)
	for _, s := range x {
		if s.Stream == of {
			through = max(through, s.Last)
		}
	}
	return through, state.Classify(err)
}

// Index lists the segments of a ledger, oldest first. The chunks after the last one are the tail.
type Index []Segment

// Index reads the segments.
func (l Ledger) Index(ctx context.Context) (Index, error) { return l.segments(ctx, Since(0)) }

// segments reads the segments whose last chunk is among ids, oldest first. A segment is stored under the negated id of
// its last chunk, so the bounds and the order of the query are reversed.
func (l Ledger) segments(ctx context.Context, ids IDs) (Index, error) {
	rows, _ := l.Conn.Query(ctx, `SELECT entries FROM relay_state.ledger WHERE slot = $1 AND id < $2 AND id >= $3 AND version = 2
		ORDER BY id DESC`, pgx.QueryExecModeExec, l.Slot, -ids.After, -ids.Through) // rows has its error
	var index Index
	var stored []byte
	_, err := pgx.ForEachRow(rows, []any{&stored}, func() error {
		// An unreadable segment is skipped. Whoever reads the whole ledger still finds its chunks.
		if s := (Segment{}); json.Unmarshal(stored, &s) == nil {
			s.SealedAt = s.SealedAt.UTC() // so that segments can be compared
			index = append(index, s)
		}
		return nil
	})
	return index, state.Classify(err)
}

// Tail selects the chunks that no segment has yet.
func (x Index) Tail() IDs {
	if len(x) == 0 {
		return Since(0)
	}
	return Since(x[len(x)-1].Through)
}

// Of returns the position of a chunk's segment, -1 if it has none.
func (x Index) Of(chunk int64) int {
	i := sort.Search(len(x), func(i int) bool { return x[i].Through >= chunk })
	if i == len(x) || chunk <= x[i].After {
		return -1
	}
	return i
}

// around selects the chunks between the previous segment and the next one: those of s, and the placeholders that its
// expired neighbours have left on both sides. It never includes the tail.
func (x Index) around(s Segment) IDs {
	ids := IDs{Through: s.Through}
	at := x.Of(s.Through)
	if at > 0 {
		ids.After = x[at-1].Through
	}
	if at+1 < len(x) {
		ids.Through = x[at+1].After
	}
	return ids
}

// Select returns the tail and the wanted segments, newest first, with neighbours joined.
func (x Index) Select(wanted func(*Segment) bool) []IDs {
	runs := []IDs{x.Tail()}
	for i := range slices.Backward(x) {
		switch s, last := &x[i], &runs[len(runs)-1]; {
		case !wanted(s):
		case last.After == s.Through: // the segment ends where the last run begins, so that run grows
			last.After = s.After
		default:
			runs = append(runs, s.IDs())
		}
	}
	return runs
}

// seal groups the tail, which is the chunks that no segment has yet, into segments as far as it fills any. It stores
// each in a transaction of its own, and returns x with them. done means that the rest of the tail fills no segment.
//
// An earlier release has written chunks and no segments, so its whole ledger is the tail. That can take several calls,
// and its chunks stay as they are.
func (l Ledger) seal(ctx context.Context, x Index) (_ Index, done bool, _ error) {
	const mostAtOnce = 500
	for range mostAtOnce {
		s, full, err := l.nextSegment(ctx, x.Tail().After)
		if err != nil || !full {
			return x, err == nil, err
		}
		if err := l.sealSegment(ctx, &s); err != nil {
			return x, false, err
		}
		x = append(x, s)
	}
	return x, false, nil
}

// sealSegment completes a segment that has only its bounds, from its chunks and the sealing transaction, and stores it.
func (l Ledger) sealSegment(ctx context.Context, s *Segment) error {
	err := l.Read(ctx, s.IDs(), nil, func(c *Chunk) error {
		s.describe(c)
		return nil
	})
	if err != nil {
		return err
	}
	return state.Write(ctx, l.Conn, func(tx pgx.Tx) error {
		err := tx.QueryRow(ctx, `SELECT now(), pg_current_xact_id()`).Scan(&s.SealedAt, &s.SealedBy)
		if err != nil {
			return err
		}
		s.SealedAt = s.SealedAt.UTC()
		return l.put(ctx, s)
	})
}

// errFull ends the loop over the chunks in nextSegment, which does not return it.
var errFull = errors.New("the segment is full")

// nextSegment returns the bounds of the segment that follows a chunk, without reading an entry. The segment is full
// when it reaches one of the sizes, or when the next chunk is of another stream.
func (l Ledger) nextSegment(ctx context.Context, after int64) (s Segment, full bool, err error) {
	rows, _ := l.Conn.Query(ctx, `SELECT id, stream, octet_length(entries) / $3`+ofSlot+` AND id > $2 ORDER BY id LIMIT $4`,
		pgx.QueryExecModeCacheDescribe, l.Slot, after, EntryBytes, segmentChunks) // rows has its error
	var id, entries, total int64
	var of StreamID
	chunks := 0
	s.After = after
	_, err = pgx.ForEachRow(rows, []any{&id, &of, &entries}, func() error {
		// A chunk without a stream, such as one of a baseline, fits into any segment.
		ofAnotherStream := of != 0 && s.Stream != 0 && of != s.Stream
		if ofAnotherStream {
			return errFull
		}
		s.Through = id
		s.Stream = cmp.Or(s.Stream, of)
		chunks++
		total += entries
		if chunks == segmentChunks || total >= segmentEntries {
			return errFull
		}
		return nil
	})
	if errors.Is(err, errFull) {
		return s, true, nil
	}
	return s, false, state.Classify(err)
}

// put stores a new segment, unless another process has sealed one that ends with the same chunk.
func (l Ledger) put(ctx context.Context, s *Segment) error {
	stored, err := json.Marshal(s)
	if err != nil {
		return err
	}
	_, err = l.Conn.Exec(ctx, `INSERT INTO relay_state.ledger (slot, id, version, acked, stream, first_seq, last_seq, baseline, entries)
		VALUES ($1, $2, 2, false, 0, 0, 0, '', $3) ON CONFLICT (slot, id) DO NOTHING`, l.Slot, -s.Through, stored)
	return err
}

// Revise stores a changed segment, unless it has expired meanwhile. A segment is a row of the ledger that holds it as
// JSON, under the negated id of its last chunk.
func (l Ledger) Revise(ctx context.Context, s *Segment) error {
	stored, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return state.Write(ctx, l.Conn, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, `UPDATE relay_state.ledger SET entries = $3 WHERE slot = $1 AND id = $2`, l.Slot, -s.Through, stored)
		return err
	})
}
