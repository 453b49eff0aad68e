package ledger

import (
	"context"
	"errors"
	"iter"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/relay/relay/internal/state"
	"github.com/relay/relay/stream"
)

// ChunkEntries bounds a chunk.
const ChunkEntries = 8192

// ofSlot selects the chunks that this release can read. Those of another version neither prove nor account for anything.
const ofSlot = ` FROM relay_state.ledger WHERE slot = $1 AND version = 1`

// Chunk is a row of the ledger.
type Chunk struct {
	Stream   StreamID
	Range           // the sequences that the chunk accounts for
	Acked    bool   // a publisher wrote the chunk: it accounts only for the sequences of its receipts
	Baseline string // a table all of whose pre-existing rows have entries
	packed   []byte
	last     source // the commit of a recorder's newest receipt; not stored
}

// Add adds an entry.
func (c *Chunk) Add(e Entry) { c.packed = e.appendTo(c.packed) }

// Len returns the number of entries.
func (c *Chunk) Len() int { return len(c.packed) / EntryBytes }

// Entries returns the entries.
func (c *Chunk) Entries() iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		for b := c.packed; len(b) >= EntryBytes && yield(decode(b)); {
			b = b[EntryBytes:]
		}
	}
}

// Ledger is the ledger of one slot.
type Ledger struct {
	Conn *pgx.Conn
	Slot string
}

// Append adds chunks in one round trip. Call it inside [state.Write].
func (l Ledger) Append(ctx context.Context, chunks ...Chunk) error {
	var batch pgx.Batch
	for _, c := range chunks {
		batch.Queue(`INSERT INTO relay_state.ledger (slot, version, acked, stream, first_seq, last_seq, baseline, entries)
			VALUES ($1, 1, $2, $3, $4, $5, $6, coalesce($7::bytea, ''))`, l.Slot, c.Acked, c.Stream, c.First, c.Last, c.Baseline, c.packed)
	}
	return l.Conn.SendBatch(ctx, &batch).Close()
}

// Delete removes chunks. Call it inside [state.Write].
func (l Ledger) Delete(ctx context.Context, ids []int64) error {
	_, err := l.Conn.Exec(ctx, `DELETE`+ofSlot+` AND id = ANY ($2)`, l.Slot, ids)
	return err
}

// IDs lists the chunks in ascending order.
func (l Ledger) IDs(ctx context.Context) (ids []int64, err error) {
	err = l.Conn.QueryRow(ctx, `SELECT array_agg(id ORDER BY id)`+ofSlot, l.Slot).Scan(&ids)
	return ids, state.Classify(err)
}

// Read passes the chunks with an id above after to visit, from one snapshot: those of publishers first, newest first. With
// a key, chunks that lack it and account for their whole range come without entries. A chunk is valid during the call.
func (l Ledger) Read(ctx context.Context, after int64, key *stream.Key, visit func(id int64, c *Chunk) error) error {
	var only []byte
	if key != nil {
		only = key[:]
	}
	rows, _ := l.Conn.Query(ctx, `SELECT id, acked, stream, first_seq, last_seq, baseline,
		CASE WHEN $3::bytea IS NULL OR position($3::bytea IN entries) > 0
			OR acked AND octet_length(entries) < (last_seq - first_seq + 1) * $4 THEN entries END`+ofSlot+` AND id > $2
		ORDER BY acked DESC, id DESC`, l.Slot, after, only, EntryBytes) // rows has its error
	var id int64
	var c Chunk
	_, err := pgx.ForEachRow(rows, []any{&id, &c.Acked, &c.Stream, &c.First, &c.Last, &c.Baseline, (*pgtype.DriverBytes)(&c.packed)},
		func() error { return visit(id, &c) })
	return state.Classify(err)
}

// Size describes the ledger without its entries.
type Size struct {
	NewestChunk  int64
	LastSequence uint64 // that a chunk of the stream accounts for
	Chunks       int64
	Acked        int64 // entries since the last compaction
	Compacted    int64 // all others
}

// Size measures the ledger.
func (l Ledger) Size(ctx context.Context, of StreamID) (s Size, err error) {
	err = l.Conn.QueryRow(ctx, `SELECT coalesce(max(id), 0), coalesce(max(last_seq) FILTER (WHERE stream = $2), 0), count(*),
		coalesce(sum(octet_length(entries)) FILTER (WHERE acked), 0) / $3,
		coalesce(sum(octet_length(entries)) FILTER (WHERE NOT acked), 0) / $3`+ofSlot, l.Slot, of, EntryBytes).
		Scan(&s.NewestChunk, &s.LastSequence, &s.Chunks, &s.Acked, &s.Compacted)
	return s, state.Classify(err)
}

// Bloated reports whether a compaction is due for a table with so many rows. The thresholds keep its cost proportional to
// what was written since the last one.
func (s Size) Bloated(rows int64) bool { return s.Acked > rows+100_000 || s.Chunks > rows/100+10_000 }

// LastReceipt returns the receipt with the highest sequence in a range, the zero Entry if there is none.
func (l Ledger) LastReceipt(ctx context.Context, of StreamID, in Range) (last Entry, err error) {
	var c Chunk
	err = l.Conn.QueryRow(ctx, `SELECT entries`+ofSlot+` AND stream = $2 AND first_seq <= $4 AND last_seq >= $3
		AND octet_length(entries) > 0 ORDER BY first_seq DESC LIMIT 1`, l.Slot, of, in.First, in.Last).Scan(&c.packed)
	if errors.Is(err, pgx.ErrNoRows) {
		return last, nil
	}
	for e := range c.Entries() {
		if e.Kind == Receipt && e.Sequence >= max(in.First, last.Sequence) && e.Sequence <= in.Last {
			last = e
		}
	}
	return last, state.Classify(err)
}
