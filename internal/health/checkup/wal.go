package checkup

import (
	"context"
	"fmt"
	"strconv"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/slot"
)

// serverWAL has facts about the WAL beside those of the slot. Unknown is nil.
type serverWAL struct {
	sent    *pglogrepl.LSN // to the slot's holder; hidden from most other roles
	written *float64       // bytes a second since the last checkpoint began
}

// leastCheckpoint is the least age of a checkpoint, in seconds, for a useful rate since then.
const leastCheckpoint = 5

// lookAtWAL returns the LSN up to which the slot's walsender has sent, and the bytes of WAL written a second since the
// last checkpoint began. Each is nil if it is not known: some hosting providers forbid the second query, and a
// checkpoint less than leastCheckpoint seconds old gives no useful rate.
func lookAtWAL(ctx context.Context, conn *pgx.Conn, s slot.State) serverWAL {
	var look serverWAL
	if s.InRecovery || s.Slot == nil {
		return look
	}
	pid := int32(0) // matches no walsender
	if s.Slot.ActivePID != nil {
		pid = *s.Slot.ActivePID
	}
	sql := fmt.Sprintf(`SELECT sent_lsn FROM pg_stat_replication WHERE pid = %d;
		SELECT pg_wal_lsn_diff(pg_current_wal_flush_lsn(), redo_lsn), extract(epoch FROM clock_timestamp() - checkpoint_time)
		FROM pg_control_checkpoint()`, pid)
	results, _ := conn.PgConn().Exec(ctx, sql).ReadAll() // partial answers are used
	if len(results) > 0 && len(results[0].Rows) > 0 {
		walsender := results[0].Rows[0]
		if lsn, err := pglogrepl.ParseLSN(string(walsender[0])); err == nil {
			look.sent = &lsn
		}
	}
	if len(results) > 1 && len(results[1].Rows) > 0 {
		sinceCheckpoint := results[1].Rows[0]
		bytes, err1 := strconv.ParseFloat(string(sinceCheckpoint[0]), 64)
		age, err2 := strconv.ParseFloat(string(sinceCheckpoint[1]), 64)
		if err1 == nil && err2 == nil && age >= leastCheckpoint {
			look.written = new(max(0, bytes/age))
		}
	}
	return look
}
