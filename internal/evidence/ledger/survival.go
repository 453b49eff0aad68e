package ledger

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/history"
)

// From sets the timeline of the events that are stored from now on.
func (r *Recorder) From(timeline string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.timeline = timeline
}

// surviving returns the chunks whose transactions the connected server has. A receipt that was buffered across a
// failover or a restore would otherwise vouch for an event that was rolled back. A comparison reads the stream in place
// of the others.
func (r *Recorder) surviving(ctx context.Context, chunks []buffered) (kept []Chunk, err error) {
	// The server is inspected once for each connection, and only if a chunk has a timeline to compare with the
	// server's.
	if r.server.Timeline == "" && slices.ContainsFunc(chunks, func(c buffered) bool { return c.last.Timeline != "" }) {
		if r.server, err = r.inspectServer(ctx); err != nil {
			return nil, err
		}
	}
	for i := range chunks {
		if c := &chunks[i]; r.server.Lacks(c.last) {
			r.dropped.Add(uint64(c.Len()))
		} else {
			kept = append(kept, c.checked(r.era))
		}
	}
	return kept, nil
}

// inspectServer returns the facts that tell whether the server has a transaction: its timeline, the time of its start,
// the end of its recovery (Recovered), and a position that all its commits from before the start precede (Resumed). It
// asks on the recorder's own connection, which can lead to another server than the publisher's.
func (r *Recorder) inspectServer(ctx context.Context) (s history.Server, err error) {
	var fromCheckpoint bool
	// Resumed is the end of the recovery, where the replay position stays until the next restart. Without a recovery it
	// is the latest checkpoint, or the flush position if the role may not ask for that.
	err = r.conn.QueryRow(ctx, `SELECT left(pg_walfile_name(pg_current_wal_flush_lsn()), 8), coalesce(pg_last_wal_replay_lsn(), '0/0')::text,
		(extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint, coalesce(pg_last_wal_replay_lsn(), pg_current_wal_flush_lsn())::text,
		pg_last_wal_replay_lsn() IS NULL AND has_function_privilege('pg_control_checkpoint()', 'EXECUTE')`, pgx.QueryExecModeExec).
		Scan(&s.Timeline, &s.Recovered, &s.Started, &s.Resumed, &fromCheckpoint)
	if err == nil && fromCheckpoint {
		err = r.conn.QueryRow(ctx, `SELECT checkpoint_lsn::text FROM pg_control_checkpoint()`).Scan(&s.Resumed)
	}
	return s, err
}

// checked returns the chunk to store, which is c's own except in one case.
//
// A restore rolls an event back, and the application issues its id again. JetStream answers the new event with a
// duplicate ack that names the old one's sequence, from before the present era. That is no receipt for the new event,
// so a Reused entry takes its place. If the ledger has the old event's receipt, a comparison tells them apart by
// content.
func (c *buffered) checked(era history.Era) Chunk {
	e := decode(c.packed) // the receipt of a duplicate ack is alone in its chunk
	if !e.Duplicate || !era.Precedes(e.Sequence, history.Commit{LSN: c.last.LSN, At: e.Committed}) {
		return c.Chunk
	}
	note := Chunk{Stream: c.Stream}
	e.Kind = Reused
	note.Add(e, c.Created.From)
	return note
}
