package pump

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
)

// verifier asks whether the subtransactions of a streamed transaction were rolled back, which PostgreSQL does not
// always announce.
type verifier struct {
	task *task[struct{}]
	conn pollConn
}

// verifyAgain is the pause after a check that has failed.
const verifyAgain = 500 * time.Millisecond

// verify checks that no subtransaction of a streamed transaction was rolled back, which PostgreSQL does not always
// announce. The session holds such a commit back until then (replication.ErrUnverified). verify gives the session the
// result of a check that has ended, and starts one beside the loop if a commit waits for it.
func (l *leader) verify(work context.Context, now time.Time) {
	v := &l.verifier
	if v.task != nil {
		if !v.task.ended() {
			return
		}
		l.session.Verify(v.task.err)
		v.task = nil
	}
	xids := l.session.Unverified()
	if len(xids) == 0 {
		v.conn.closeIfIdle(work, now)
		return
	}
	sender := l.walsender(l.session)
	v.task = startTask(work, l.wake, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, v.noneRolledBack(ctx, l.Pump, sender, xids)
	})
}

// noneRolledBack returns nil if the walsender's server shows that none of the subtransactions was rolled back. Any
// error makes the relay fall back to protocol 1, and PostgreSQL must then decode the transaction again. That is costly,
// so a query that fails is repeated for up to the session timeout.
func (v *verifier) noneRolledBack(ctx context.Context, p *Pump, sender walsender, xids []uint32) error {
	began := time.Now()
	for {
		doubt, err := v.firstInDoubt(ctx, p, sender, xids)
		if err == nil && doubt != nil {
			return fmt.Errorf("subtransaction %s is %s, and PostgreSQL has sent no Stream Abort", doubt[0], doubt[1])
		}
		if err == nil {
			return nil
		}
		hopeless := slot.Permanent(err) || time.Since(began) >= p.cfg.SessionTimeout
		if hopeless || !sleep(ctx, verifyAgain) {
			return fmt.Errorf("check its subtransactions: %w", err)
		}
		p.log.Debug("the subtransactions could not be checked, trying again", "err", err)
	}
}

// firstInDoubt returns the xid and the status of a subtransaction that is not known to have survived, nil if there is
// none. If the server has no ordinary connection free, it asks over a replication connection.
func (v *verifier) firstInDoubt(ctx context.Context, p *Pump, sender walsender, xids []uint32) ([][]byte, error) {
	array := strings.ReplaceAll(fmt.Sprint(xids), " ", ",") // such as [7,8]
	var row [][]byte
	question := func(ctx context.Context, conn *pgx.Conn) (err error) {
		if _, err := sender.holds(ctx, conn); err != nil { // after a failover, another server reuses the xids
			return err
		}
		row, err = simpleRow(ctx, conn, fmt.Sprintf(rolledBackSQL, array))
		return err
	}
	err := v.conn.ask(ctx, p, question)
	if servers.NoFreeConnection(err) {
		err = p.askAsWalsender(ctx, question)
	}
	return row, err
}

// rolledBackSQL finds a subtransaction that is not known to have survived. An xid gets the epoch that puts it nearest
// to the present. "in progress" passes: the commit record is flushed, and its backend may still wait for a synchronous
// standby.
const rolledBackSQL = `
SELECT xid, coalesce(status, 'unknown')
	FROM (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint) AS present (next), unnest(ARRAY%s::bigint[]) AS xid,
		pg_xact_status((next + ((xid - next + 2147483648) & 4294967295) - 2147483648)::text::xid8) AS status
	WHERE status IS NULL OR status NOT IN ('committed', 'in progress') LIMIT 1`
