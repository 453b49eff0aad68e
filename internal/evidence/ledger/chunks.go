package ledger

import (
	"context"
	"encoding/binary"
	"iter"
	"math"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/stream"
)

// ChunkEntries bounds a chunk.
const ChunkEntries = 8192

// ofSlot selects the chunks that this release can read. Those of another version neither prove nor account for
// anything.
const ofSlot = ` FROM relay_state.ledger WHERE slot = $1 AND version = 1`

// Chunk is a row of the ledger.
type Chunk struct {
	ID       int64 // set by Read
	Stream   StreamID
	Range           // the sequences that the chunk accounts for
	Acked    bool   // a publisher wrote the chunk: it accounts only for the sequences of its receipts
	Baseline string // a table all of whose pre-existing rows have entries
	Created  Span   // has the created_at of each entry's row, unless Undated
	Undated  bool   // the created_at of some entry's row is not known
	packed   []byte // the entries in their stored form, EntryBytes each
}

// Add adds the entry of a row whose created_at is in Unix microseconds, or 0 if it is not known.
func (c *Chunk) Add(e Entry, created int64) {
	c.packed = e.appendTo(c.packed)
	c.Created = c.Created.With(created)
	c.Undated = c.Undated || created == 0
}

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

// spanBytes is the size of Created, which follows the entries of a chunk that is not Undated. It is less than an entry,
// so a release that does not know it reads past it.
const spanBytes = 16

// stored returns the value of the column entries: the entries, and then Created if that covers all their rows.
func (c *Chunk) stored() []byte {
	if c.Undated || c.Created.Empty() {
		return c.packed
	}
	b := binary.BigEndian.AppendUint64(slices.Clip(c.packed), uint64(c.Created.From))
	return binary.BigEndian.AppendUint64(b, uint64(c.Created.To))
}

// load is the reverse of stored. The length tells whether Created is there: it is what remains after the whole entries.
// A chunk that has entries and no Created is Undated.
func (c *Chunk) load(stored []byte) {
	c.packed = stored
	c.Created = Span{}
	c.Undated = len(stored) > 0
	if end := len(stored) - spanBytes; len(stored)%EntryBytes == spanBytes {
		c.Created = Span{int64(binary.BigEndian.Uint64(stored[end:])), int64(binary.BigEndian.Uint64(stored[end+8:]))}
		c.packed = stored[:end]
		c.Undated = false
	}
}

// Ledger is the ledger of one slot.
type Ledger struct {
	Conn *pgx.Conn
	Slot string
}

// Append adds chunks in one round trip. Call it inside [state.Write], with few entries: every slot of the database must
// retain and decode the transaction.
func (l Ledger) Append(ctx context.Context, chunks ...Chunk) error {
	if len(chunks) == 0 {
		return nil
	}
	_, err := state.Send(ctx, l.Conn, l.inserts(chunks)...)
	return err
}

// Write is Append in a transaction of its own.
func (l Ledger) Write(ctx context.Context, chunks ...Chunk) error {
	return state.WriteAll(ctx, l.Conn, l.inserts(chunks)...)
}

// inserts returns an INSERT for each chunk. The table's sequence gives the chunks their ids.
func (l Ledger) inserts(chunks []Chunk) (all []state.Statement) {
	for _, c := range chunks {
		all = append(all, state.Statement{
			SQL: `INSERT INTO relay_state.ledger (slot, version, acked, stream, first_seq, last_seq, baseline, entries)
			VALUES ($1, 1, $2, $3, $4, $5, $6, coalesce($7::bytea, ''))`,
			Args: []any{l.Slot, c.Acked, c.Stream, c.First, c.Last, c.Baseline, c.stored()},
		})
	}
	return all
}

// IDs selects the chunks with an id above After, up to Through.
type IDs struct{ After, Through int64 }

// Since selects the chunks with a higher id. Since(0) selects all.
func Since(id int64) IDs { return IDs{id, math.MaxInt64} }

func (ids IDs) has(id int64) bool { return ids.After < id && id <= ids.Through }

// Read passes chunks to visit, newest first, from one snapshot. A chunk is valid during the call.
//
// A caller that looks for one event passes its key, and the chunks that lack the key then come without entries. The
// exception is an acked chunk with fewer entries than sequences: only its entries tell which of them it accounts for.
func (l Ledger) Read(ctx context.Context, ids IDs, key *stream.Key, visit func(*Chunk) error) error {
	var only []byte
	if key != nil {
		only = key[:]
	}
	return l.read(ctx, visit, `CASE WHEN $4::bytea IS NULL OR position($4::bytea IN entries) > 0
			OR acked AND octet_length(entries) < (last_seq - first_seq + 1) * $5 THEN entries END`+ofSlot+`
		AND id > $2 AND id <= $3 ORDER BY id DESC`, ids.After, ids.Through, only, EntryBytes)
}

// read selects chunks, and passes each to visit in one Chunk that it reuses. It supplies the beginning of the SELECT
// list. query continues that with the expression for the entries, and then has FROM and the other clauses. $1 is the
// slot, and args begin at $2.
func (l Ledger) read(ctx context.Context, visit func(*Chunk) error, query string, args ...any) error {
	// A plan for these very bounds uses the primary key however the ledger has grown since the statement was first
	// seen.
	rows, _ := l.Conn.Query(ctx, `SELECT id, acked, stream, first_seq, last_seq, baseline, `+query,
		slices.Concat([]any{pgx.QueryExecModeCacheDescribe, l.Slot}, args)...) // rows has its error
	var c Chunk
	var stored pgtype.DriverBytes
	_, err := pgx.ForEachRow(rows, []any{&c.ID, &c.Acked, &c.Stream, &c.First, &c.Last, &c.Baseline, &stored}, func() error {
		c.load(stored)
		return visit(&c)
	})
	return state.Classify(err)
}

// Newest returns the id of the newest chunk, 0 if there is none.
func (l Ledger) Newest(ctx context.Context) (id int64, err error) {
	err = l.Conn.QueryRow(ctx, `SELECT coalesce((SELECT id`+ofSlot+` ORDER BY id DESC LIMIT 1), 0)`, pgx.QueryExecModeExec, l.Slot).Scan(&id)
	return id, state.Classify(err)
}

// Baselines lists the tables whose pre-existing rows have entries. used reports whether the ledger has more than such
// entries. It reads no entry, but every chunk.
func (l Ledger) Baselines(ctx context.Context) (tables []string, used bool, err error) {
	err = l.Conn.QueryRow(ctx, `SELECT array_agg(DISTINCT baseline) FILTER (WHERE baseline <> ''),
		coalesce(bool_or(baseline <> '' OR stream <> 0), false)`+ofSlot, l.Slot).Scan(&tables, &used)
	return tables, used, state.Classify(err)
}
