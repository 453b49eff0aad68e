package ledger

import (
	"context"
	"fmt"

	"github.com/jackc/pglogrepl"
)

// Era is the time since the server last started or was promoted, or the slot was created. A restore looks like any other
// start, and takes back events whose ids the application can then issue again.
type Era struct {
	Name string `json:"name"` // changes with each of these
	// An event is of this era if it committed at or after LSN, and after Started, in Unix microseconds.
	LSN     pglogrepl.LSN `json:"lsn"`
	Started int64         `json:"started"`
	// Through is the stream's last sequence when the era's first leader began to publish.
	Through uint64 `json:"through"`
}

// CurrentEra returns the server's era, without Through. slotStart is where the slot was created.
func (l Ledger) CurrentEra(ctx context.Context, of StreamID, slotStart pglogrepl.LSN) (e Era, err error) {
	// The replay position stays where recovery has ended, until the next start.
	err = l.Conn.QueryRow(ctx, `SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint,
		coalesce(pg_last_wal_replay_lsn(), '0/0')::text`).Scan(&e.Started, &e.LSN)
	e.Name, e.LSN = fmt.Sprint(e.Started, " ", e.LSN, " ", slotStart, " ", of), max(e.LSN, slotStart)
	return e, err
}

// precedes reports whether a sequence was taken before an event committed, so that its message is not that event.
func (e Era) precedes(sequence uint64, committed int64, lsn pglogrepl.LSN) bool {
	return sequence <= e.Through && lsn >= e.LSN && committed > e.Started
}
