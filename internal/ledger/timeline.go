package ledger

import (
	"context"
	"slices"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
)

// source is a place in the WAL.
type source struct {
	timeline string // "" if not known
	lsn      pglogrepl.LSN
}

// From sets the timeline of the events that are stored from now on.
func (r *Recorder) From(timeline string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.timeline = timeline
}

// origin is where the connected server's own history begins.
type origin struct {
	source        // its timeline, and where recovery has ended
	started int64 // in Unix microseconds
	// resumed is a position that all transactions from before that start precede, if the server has them.
	resumed pglogrepl.LSN
}

// lacks reports whether a promotion or a restore has rolled back the newest transaction of a chunk.
func (o origin) lacks(c *buffered) bool {
	if c.last.timeline == "" {
		return false
	}
	forked := c.last.timeline != o.timeline && c.last.lsn >= o.lsn
	newest := decode(c.packed[len(c.packed)-EntryBytes:])
	restored := !newest.Repair && newest.Committed < o.started && c.last.lsn >= o.resumed // a repair's time is of another clock
	return forked || restored
}

// surviving returns the chunks whose transactions the connected server has. A receipt that was buffered across a failover or a
// restore would otherwise vouch for an event that was rolled back. A comparison reads the stream in place of the others.
func (r *Recorder) surviving(ctx context.Context, chunks []buffered) (kept []Chunk, err error) {
	if r.fork.timeline == "" && slices.ContainsFunc(chunks, func(c buffered) bool { return c.last.timeline != "" }) {
		var fromCheckpoint bool
		// The replay position stays where recovery has ended, until the next restart. Without recovery the server has started
		// from a checkpoint.
		err := r.conn.QueryRow(ctx, `SELECT left(pg_walfile_name(pg_current_wal_flush_lsn()), 8), coalesce(pg_last_wal_replay_lsn(), '0/0')::text,
			(extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint, coalesce(pg_last_wal_replay_lsn(), pg_current_wal_flush_lsn())::text,
			pg_last_wal_replay_lsn() IS NULL AND has_function_privilege('pg_control_checkpoint()', 'EXECUTE')`, pgx.QueryExecModeExec).
			Scan(&r.fork.timeline, &r.fork.lsn, &r.fork.started, &r.fork.resumed, &fromCheckpoint)
		if err == nil && fromCheckpoint {
			err = r.conn.QueryRow(ctx, `SELECT checkpoint_lsn::text FROM pg_control_checkpoint()`).Scan(&r.fork.resumed)
		}
		if err != nil {
			return nil, err
		}
	}
	for i := range chunks {
		if c := &chunks[i]; r.fork.lacks(c) {
			r.dropped.Add(uint64(c.Len()))
		} else {
			kept = append(kept, c.checked(r.era))
		}
	}
	return kept, nil
}
