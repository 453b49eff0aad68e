package balance

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/servers"
)

const (
	// mostYield keeps a leader that is stalled for a reason of its own from stalling the repair, too.
	mostYield = 10 * time.Second
	yieldPoll = 50 * time.Millisecond

	logProgressEvery = 10 * time.Second
)

// yield gives the leader its turn between two turns of a repair. It waits until the leader has confirmed further WAL or
// has nothing pending, for mostYield at most. A fixed pause would not do: before the leader can store an event, it must
// read back all that the repair has just sent, which on a slow machine can outlast any pause.
func yield(ctx context.Context, conn *pgx.Conn, slot string) error {
	var atStart pglogrepl.LSN
	for began := time.Now(); time.Since(began) < mostYield; {
		confirmed, busy, err := leaderProgress(ctx, conn, slot)
		if err != nil || !busy {
			return err
		}
		if atStart == 0 { // the first poll
			atStart = confirmed
		}
		if confirmed > atStart {
			return nil
		}
		if err := servers.Pause(ctx, yieldPoll); err != nil {
			return err
		}
	}
	return nil
}

// leaderProgress reports whether a relay holds the slot and has WAL left to confirm, and if so, its confirmed LSN.
func leaderProgress(ctx context.Context, conn *pgx.Conn, slot string) (confirmed pglogrepl.LSN, busy bool, err error) {
	var lsn uint64
	err = conn.QueryRow(ctx, `SELECT coalesce(max(confirmed_flush_lsn - '0/0'::pg_lsn), 0) FROM pg_replication_slots
			WHERE slot_name = $1::name AND active AND confirmed_flush_lsn < pg_current_wal_flush_lsn()`, pgx.QueryExecModeExec, slot).Scan(&lsn)
	return pglogrepl.LSN(lsn), lsn != 0, err
}

// progressInterval returns the pause between two lines that log a repair's progress.
func progressInterval(ctx context.Context) time.Duration {
	return cmp.Or(limits.Of(ctx).ProgressLog, logProgressEvery)
}

// logProgress returns a Config.Progress for a repair that nobody watches on a terminal.
func logProgress(log *slog.Logger, every time.Duration) func(doing string, done, of uint64) {
	last := time.Now()
	return func(doing string, done, of uint64) {
		if log != nil && doing != "" && time.Since(last) >= every {
			last = time.Now()
			log.Info("the repair is under way", "step", doing, "done", done, "of", of)
		}
	}
}
