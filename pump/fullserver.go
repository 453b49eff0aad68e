package pump

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/replication"
	"github.com/relay/relay/slot"
)

// An application can use up max_connections, typically behind the locks of the same migration that makes a leader check
// a subtransaction, wait for its walsender, or change its protocol. Replication connections have a limit of their own,
// so the leader then asks what it cannot do without over one of those. They take only simple queries, which rules out
// an inspection.

// askAsWalsender runs a question on a new replication connection, and closes that again. Such connections do not count
// against max_connections, so it works when the application has used those up. They take only simple queries.
func (p *Pump) askAsWalsender(ctx context.Context, question func(context.Context, *pgx.Conn) error) error {
	database, err := p.database()
	if err != nil {
		return err
	}
	database = database.Copy()
	database.RuntimeParams["replication"] = "database"
	ctx, cancel := context.WithTimeout(ctx, p.askTimeout)
	defer cancel()
	conn, err := pgx.ConnectConfig(ctx, database)
	if err != nil {
		return err
	}
	defer servers.HangUp(ctx, conn)
	return question(ctx, conn)
}

// walsender identifies a holder of the slot by what a simple query can see.
type walsender struct {
	slot          string // a valid name, which needs no escaping
	pid           uint32 // 0: nobody
	serverStarted time.Time
}

func (p *Pump) walsender(session *replication.Session) walsender {
	return walsender{slot: p.cfg.Slot.Slot, pid: session.PID(), serverStarted: p.catalogue.Started}
}

// positions are the slot's confirmed LSN and the end of the WAL.
type positions struct{ confirmed, end pglogrepl.LSN }

// holds returns the slot's confirmed LSN and the end of the WAL. It returns an error unless w holds the slot, and the
// server's start time is still w.serverStarted. With a pid of 0, the slot must be free. The values stand in the query's
// text, because a replication connection takes no parameters.
func (w walsender) holds(ctx context.Context, conn *pgx.Conn) (at positions, err error) {
	sql := fmt.Sprintf(`SELECT confirmed_flush_lsn, pg_current_wal_flush_lsn() FROM pg_replication_slots
		WHERE slot_name = '%s' AND coalesce(active_pid, 0) = %d AND pg_postmaster_start_time() = '%s'`,
		w.slot, w.pid, w.serverStarted.Format(time.RFC3339Nano))
	row, err := simpleRow(ctx, conn, sql)
	if err != nil {
		return at, err
	}
	if row == nil {
		return at, errors.New("the server, or the holder of the slot, has changed")
	}
	return at, errors.Join(at.confirmed.Scan(row[0]), at.end.Scan(row[1]))
}

// simpleRow returns the first row of a simple query, nil if there is none. The driver's own mode for such queries
// refuses a server without standard_conforming_strings.
func simpleRow(ctx context.Context, conn *pgx.Conn, sql string) ([][]byte, error) {
	results, err := conn.PgConn().Exec(ctx, sql).ReadAll()
	if err != nil || len(results) == 0 || len(results[0].Rows) == 0 {
		return nil, err
	}
	return results[0].Rows[0], nil
}

// heldBy is walsender.holds over a replication connection.
func (p *Pump) heldBy(ctx context.Context, w walsender) (at positions, err error) {
	err = p.askAsWalsender(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		at, err = w.holds(ctx, conn)
		return err
	})
	return at, err
}

// errStillHeld marks a failed inspection in spite of which the session is known to hold the slot.
var errStillHeld = errors.New("the session still holds the slot")

// inspectBeside is inspect for a relay with a session. If the server has no ordinary connection free, it asks over a
// replication connection whether w still holds the slot. If so, the error wraps errStillHeld.
func (p *Pump) inspectBeside(ctx context.Context, w walsender) (slot.State, error) {
	counting, cancel := context.WithTimeout(ctx, p.askTimeout) // the count gets only what the inspection leaves
	defer cancel()
	state, err := p.inspectPeriodically(ctx)
	p.inspections.keepOrClose(counting, p)
	if servers.NoFreeConnection(err) {
		if _, holdErr := p.heldBy(ctx, w); holdErr == nil {
			err = fmt.Errorf("%w: %w", errStillHeld, err)
		}
	}
	return state, err
}

// tryOrRetake is try, with one exception. If the last session has changed the protocol (p.toRetake), and the server has
// no ordinary connection free, it takes the slot again without an inspection.
func (p *Pump) tryOrRetake(ctx context.Context) (*lease, error) {
	held, err := p.try(ctx)
	if p.toRetake == nil || !servers.NoFreeConnection(err) {
		p.toRetake = nil
		return held, err
	}
	held, retakeErr := p.retake(ctx, p.toRetake)
	if retakeErr != nil {
		p.log.Debug("the slot could not be taken without an ordinary connection", "err", retakeErr)
		return nil, err // p.toRetake stays for the next attempt
	}
	p.toRetake = nil
	return held, nil
}

// retake takes the slot again after the lease last, when the server has no ordinary connection free for an inspection.
// The last inspection stands in for a new one. That is as safe as the last session was, as long as the server has not
// restarted, and nobody else has moved the slot; retake checks both over replication connections.
func (p *Pump) retake(ctx context.Context, last *lease) (*lease, error) {
	// Check before the session, while the slot must be free, and again once the session holds it and nobody can move
	// it.
	nobody := walsender{slot: p.cfg.Slot.Slot, serverStarted: p.catalogue.Started}
	if _, err := p.unmovedSince(ctx, last, nobody); err != nil {
		return nil, err
	}
	session, err := p.open(ctx)
	if err != nil {
		return nil, err
	}
	at, err := p.unmovedSince(ctx, last, p.walsender(session))
	if err != nil {
		return nil, errors.Join(err, p.closeSession(ctx, session))
	}
	held := &lease{session: session, holder: last.holder, confirmed: at.confirmed, end: at.end, visit: last.visit}
	held.holder.pid = int32(session.PID())
	return held, nil
}

// unmovedSince is heldBy, and also fails if the slot has advanced beyond what the last session has confirmed.
func (p *Pump) unmovedSince(ctx context.Context, last *lease, w walsender) (positions, error) {
	at, err := p.heldBy(ctx, w)
	if err != nil {
		return at, err
	}
	if at.confirmed > last.session.Confirmed() {
		return at, errors.New("somebody else has advanced the slot")
	}
	return at, nil
}
