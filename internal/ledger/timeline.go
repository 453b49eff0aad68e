package ledger

import (
	"context"
	"slices"

	"github.com/jackc/pglogrepl"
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

// surviving returns the chunks whose transactions the connected server has. A receipt that was buffered across a failover
// would otherwise vouch for an event that was rolled back. A comparison reads the stream in place of the others.
func (r *Recorder) surviving(ctx context.Context, chunks []buffered) (kept []Chunk, err error) {
	if r.fork.timeline == "" && slices.ContainsFunc(chunks, func(c buffered) bool { return c.last.timeline != "" }) {
		// The replay position stays where recovery has ended, until the next restart.
		err := r.conn.QueryRow(ctx, `SELECT left(pg_walfile_name(pg_current_wal_flush_lsn()), 8), coalesce(pg_last_wal_replay_lsn(), '0/0')::text`).
			Scan(&r.fork.timeline, &r.fork.lsn)
		if err != nil {
			return nil, err
		}
	}
	for i := range chunks {
		c := &chunks[i]
		if otherTimeline := c.last.timeline != "" && c.last.timeline != r.fork.timeline; otherTimeline && c.last.lsn >= r.fork.lsn {
			r.dropped.Add(uint64(c.Len()))
		} else {
			kept = append(kept, c.checked(r.era))
		}
	}
	return kept, nil
}
