package rowset

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/servers"
)

// A snapshot holds ACCESS SHARE on the tables. That blocks no insert, but it blocks a migration, and every insert
// queues behind the migration. So a lock guard ends the snapshot when a statement has waited for it (I15).
//
// The guard looks at the migration, and not at the inserts: one with a short timeout fails again and again, and never
// waits long.
const (
	// patience is how long a statement waits before relay gives way. One with a lock_timeout of 2 s interrupts nothing.
	patience = 3 * time.Second
	// lookEvery is the pause while nobody waits. It also precedes the first look, so a short comparison has none.
	lookEvery   = 2 * time.Second
	leastPause  = time.Second
	lookTimeout = 5 * time.Second
)

// spareConnections must be free beside the guard's own, or it hangs up after each look. The work that it guards and
// the leader open connections for their receipts at any time.
const spareConnections = 2

// lookSQL returns the longest wait of a statement for a relation that the process $1 has locked, that statement's
// session, and how many further connections this role can open. It needs no privilege. The CASE keeps the costly
// pg_blocking_pids away from the queued inserts.
const lookSQL = `WITH waiter AS (SELECT pid, clock_timestamp() - waitstart AS waited FROM pg_locks
		WHERE CASE WHEN locktype = 'relation' AND mode = 'AccessExclusiveLock' AND NOT granted
			THEN $1::int = ANY (pg_blocking_pids(pid)) END ORDER BY waitstart LIMIT 1)
	SELECT coalesce((SELECT waited FROM waiter), '0'),
	coalesce((SELECT format('process %s (role %L, application %L)', pid, pg_get_userbyid(usesysid), application_name)
		FROM waiter JOIN pg_stat_get_activity(NULL) USING (pid)), ''),
	(` + servers.FreeConnectionsSQL + `)`

// GaveWayError ends a comparison that has released its snapshot for another session. It is no failure: the caller
// starts again.
type GaveWayError struct {
	Session string        // that wanted the lock; "" if not known
	Worked  time.Duration // for which the snapshot had its lock, so without any wait for a migration
	tables  []Table
}

func (*GaveWayError) Error() string {
	return "a migration or another statement needs an exclusive lock on the outbox, and inserts wait behind it"
}

// GaveWay reports whether an error is a [GaveWayError].
func GaveWay(err error) bool { return errors.As(err, new(*GaveWayError)) }

// Await waits until the session to which the comparison has given way no longer keeps the tables from being read. It
// runs an empty query on each, which waits for the table's lock. Only the loss of the connection is an error.
func (e *GaveWayError) Await(ctx context.Context, conn *pgx.Conn) error {
	for _, t := range e.tables {
		_, err := conn.Exec(ctx, "SET LOCAL lock_timeout = 0; SELECT FROM "+t.From.SQL()+" LIMIT 0")
		// The migration may have dropped or renamed the table, which is for the next comparison to report.
		if err != nil && conn.IsClosed() {
			return err
		}
	}
	return nil
}

// Interrupted returns a [GaveWayError] once the set has lost its snapshot, and nil before. Every further query then
// fails. Work that needs no row for a long time calls it, so that it does not go on in vain.
func (s *Set) Interrupted() error {
	if s.guard == nil {
		return nil
	}
	gaveWay := s.guard.gaveWay.Load()
	if gaveWay == nil {
		return nil
	}
	return &GaveWayError{Session: gaveWay.Session, Worked: gaveWay.Worked, tables: s.Tables}
}

// lockGuard ends the snapshot of one connection when that blocks another session.
type lockGuard struct {
	holder  *pgconn.PgConn               // the connection that has the snapshot
	began   time.Time                    // when the guard began, just after the snapshot was taken
	gaveWay atomic.Pointer[GaveWayError] // nil until it has given way

	cancel  context.CancelFunc
	running sync.WaitGroup
}

// guardLocks starts a goroutine that ends the snapshot of the connection holder, once another statement has waited too
// long for its locks. pid is the server process of holder.
func guardLocks(ctx context.Context, cfg servers.Config, holder *pgconn.PgConn, pid uint32) *lockGuard {
	g := &lockGuard{holder: holder, began: time.Now()}
	// The guard outlasts ctx, because after a signal a repair keeps its snapshot while it waits for its last acks.
	ctx, g.cancel = context.WithCancel(context.WithoutCancel(ctx))
	g.running.Go(func() {
		for servers.Pause(ctx, lookEvery) == nil {
			// Without a connection, as at max_connections, the comparison goes on unguarded until the next attempt.
			var session string
			err := cfg.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
				session, err = awaitBlocked(ctx, func() (sighting, error) { return look(ctx, conn, pid) })
				return err
			})
			if err == nil {
				g.giveWay(ctx, session)
				return
			}
		}
	})
	return g
}

func (g *lockGuard) stop() {
	g.cancel()
	g.running.Wait()
}

var errNoRoom = errors.New("the lock guard's connection may be needed")

// awaitBlocked polls until a statement has waited for the snapshot's locks as long as patience, and returns that
// statement's session. While nobody waits and connections are scarce, it returns errNoRoom, so that the guard frees
// its own. It keeps that once somebody waits: behind a migration, the application's pools can take every connection.
func awaitBlocked(ctx context.Context, look func() (sighting, error)) (session string, err error) {
	for {
		seen, err := look()
		switch {
		case err != nil:
			return "", err
		case seen.waited >= patience:
			return seen.session, nil
		case seen.waited == 0 && seen.free < spareConnections:
			return "", errNoRoom
		}
		if err := servers.Pause(ctx, nextLook(seen.waited)); err != nil {
			return "", err
		}
	}
}

// sighting is the result of lookSQL.
type sighting struct {
	waited  time.Duration // 0 if no statement waits
	session string
	free    int64 // connections
}

func look(ctx context.Context, conn *pgx.Conn, pid uint32) (seen sighting, err error) {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	err = conn.QueryRow(ctx, lookSQL, pgx.QueryExecModeExec, pid).Scan(&seen.waited, &seen.session, &seen.free)
	return seen, err
}

// nextLook returns the pause after a look. If a statement waits, the next look comes just when the patience with it
// ends.
func nextLook(waited time.Duration) time.Duration {
	if waited == 0 {
		return lookEvery
	}
	return max(leastPause, patience-waited)
}

// giveWay ends the transaction without the help of the connection's owner, which may be waiting for NATS, for an
// operator, or for a reader of its output. It cancels no context, so the events in flight get their acks, and a repair
// keeps its advisory lock.
func (g *lockGuard) giveWay(ctx context.Context, session string) {
	g.gaveWay.Store(&GaveWayError{Session: session, Worked: time.Since(g.began)})
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	// A server process that is busy with a statement does not notice the closed socket, and an idle one ignores the
	// request. The request comes first, because a pooler forwards it only for a client that is still connected.
	_ = g.holder.CancelRequest(ctx)
	_ = g.holder.Conn().Close()
}
