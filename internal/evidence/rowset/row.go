package rowset

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// Row is one version of a row of an outbox table.
type Row struct {
	Key     stream.Key
	Created int64  // Unix microseconds; 0 for NULL or an infinite time
	Heap    uint32 // tableoid: the table or partition that has the row
	Block   uint32 // with Line, its ctid
	Xmin    uint32 // the transaction that wrote this version
	Source  uint32 // index in Set.Tables
	Stamp   outbox.Stamp
	Line    uint16
	UUID    bool // the id looks like one

	OnlySameID bool // not selected: see Query.SameIDs
}

// byID orders rows by id, and the selected ones of an id first.
func byID(a, b Row) int {
	switch by := bytes.Compare(a.Key[:], b.Key[:]); {
	case by != 0 || a.OnlySameID == b.OnlySameID:
		return by
	case a.OnlySameID:
		return 1
	}
	return -1
}

// ByLocation orders rows as they lie on disk.
func ByLocation(a, b Row) int {
	return cmp.Or(cmp.Compare(a.Heap, b.Heap), cmp.Compare(a.Block, b.Block), cmp.Compare(a.Line, b.Line))
}

// RandomID reports whether the id looks like a random UUID.
func (r Row) RandomID() bool { return r.UUID && IsRandom(r.Key) }

// noteID learns from a row how the table's ids are made.
func (t *Table) noteID(r Row) { t.derived = t.derived || r.UUID && !r.RandomID() }

// TID returns the row's ctid as text.
func (r Row) TID() string { return fmt.Sprintf("(%d,%d)", r.Block, r.Line) }

// Scan passes the rows that meet an SQL condition to visit.
func (t *Table) Scan(ctx context.Context, conn *pgx.Conn, where string, visit func(Row) error) error {
	created := "NULL::timestamptz, NULL"
	if t.Created != "" {
		created = t.Created + ", " + t.Column(outbox.ColumnCreatedAt)
	}
	query := "SELECT " + t.Column(outbox.ColumnID) + ", tableoid, ctid, xmin, " + created + " FROM " + t.From.SQL() + " WHERE " + where
	const text, raw = pgx.TextFormatCode, pgx.BinaryFormatCode // id and stamp as pgoutput sends them
	rows := conn.PgConn().ExecParams(ctx, query, nil, nil, nil, []int16{text, raw, raw, raw, raw, text})
	for rows.NextRow() {
		// The values are the id, tableoid, ctid (four bytes of block, two of line), xmin, and created_at twice: as a
		// binary timestamptz, and as the text of which the stamp is a checksum.
		v := rows.Values()
		err := visit(Row{
			Key: stream.KeyOf(string(v[0])), UUID: len(v[0]) == 36 && v[0][8] == '-',
			Heap: binary.BigEndian.Uint32(v[1]), Block: binary.BigEndian.Uint32(v[2]), Line: binary.BigEndian.Uint16(v[2][4:]),
			Xmin: binary.BigEndian.Uint32(v[3]), Created: microseconds(v[4]), Stamp: outbox.StampOf(v[5]),
		})
		if err != nil {
			_, _ = rows.Close() // err is the cause
			return err
		}
	}
	_, err := rows.Close()
	return err
}

// The times that RFC 3339 can express lie between these, in PostgreSQL's microseconds since the year 2000.
const (
	year          = 365 * 24 * 3600 * 1_000_000
	firstTime     = -1999 * year
	lastTime      = 7999 * year
	postgresEpoch = 946_684_800 * 1_000_000
)

// microseconds converts a binary timestamptz. Times that RFC 3339 cannot express count as NULL.
func microseconds(v []byte) int64 {
	if v == nil {
		return 0
	}
	if t := int64(binary.BigEndian.Uint64(v)); t > firstTime && t < lastTime {
		return t + postgresEpoch
	}
	return 0
}

// finite converts a binary timestamptz to the nearest time that has a literal.
func finite(v []byte) int64 {
	return min(max(int64(binary.BigEndian.Uint64(v)), firstTime+year), lastTime-year) + postgresEpoch
}

// IsRandom reports whether a UUID is of version 4 or 7. One that is derived from a name or a hash can be issued again.
func IsRandom(key stream.Key) bool {
	id := uuid.UUID(key)
	return id.Variant() == uuid.RFC4122 && (id.Version() == 4 || id.Version() == 7)
}
