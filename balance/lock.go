package balance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/quote"
)

// exclusively runs do under the slot's repair lock, or returns ErrBusy if another repair has it. do gets the lock's
// connection, or one of its own behind a pooler, where the lock occupies a transaction.
func (cfg Config) exclusively(ctx context.Context, do func(context.Context, *pgx.Conn) error) error {
	patient := servers.KeptAlive(servers.Setting(cfg.Config, pgtext.Unlimited))
	return patient.WithPostgres(ctx, func(ctx context.Context, lock *pgx.Conn) error {
		return cfg.locked(ctx, lock, func() error {
			if pgtext.Pooled(lock.PgConn()) {
				return cfg.besideLock(ctx, lock, time.Second, func() {}, do)
			}
			return do(ctx, lock)
		})
	})
}

// leased runs do under the slot's repair lock, for a process that nobody watches. The lock's connection sends
// heartbeats. If they stop for Heal.Timeout, PostgreSQL ends the session and so releases the lock. If the server does
// not answer them for as long, the watchdog ends do's context.
func (h Heal) leased(ctx context.Context, do func(context.Context, *pgx.Conn) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watchdog := time.AfterFunc(h.Timeout, func() { cancel(errors.New("no answer during the repair of the slot")) })
	defer watchdog.Stop()
	limits := pgtext.Unlimited + pgtext.SetTimeout("idle_session_timeout", h.Timeout) +
		pgtext.SetTimeout("idle_in_transaction_session_timeout", h.Timeout)
	heartbeat := min(h.Timeout/10, slowestHeartbeat)
	err := servers.Setting(h.Config.Config, limits).WithPostgres(ctx, func(ctx context.Context, lock *pgx.Conn) error {
		return h.locked(ctx, lock, func() error {
			return h.besideLock(ctx, lock, heartbeat, func() { watchdog.Reset(h.Timeout) }, do)
		})
	})
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// slowestHeartbeat keeps a load balancer from closing the connection of a long lease. A keepalive would stop the
// lease's timers.
const slowestHeartbeat = 5 * time.Second

// locked calls do while a connection holds the slot's repair lock.
//
// Behind a pooler a session's lock could stay with another client. There the connection holds it in a transaction, and
// is of no other use. That transaction has neither an id nor a snapshot, so VACUUM and the creation of a slot do not
// wait for it.
func (cfg Config) locked(ctx context.Context, conn *pgx.Conn, do func() error) error {
	acquire := "SELECT pg_try_advisory_lock"
	release := "SELECT pg_advisory_unlock_all()"
	if pgtext.Pooled(conn.PgConn()) {
		acquire = "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT pg_try_advisory_xact_lock"
		release = "ROLLBACK"
	}
	name := quote.SQL("relay repair " + cfg.Slot.Slot)
	results, err := conn.PgConn().Exec(ctx, acquire+"(hashtextextended("+name+", 0))").ReadAll()
	if err != nil {
		return err
	}
	// Closing the connection would free the lock, too, but only a moment later. A repair that follows at once would
	// then be refused.
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_, _ = conn.Exec(ctx, release) // a broken connection has ended, and the lock with it
	}()
	acquired := string(results[len(results)-1].Rows[0][0]) == "t"
	if !acquired {
		return ErrBusy
	}
	return do()
}

// besideLock runs do with a connection of its own, and ends its context when the lock's connection fails. It calls
// alive whenever that connection has answered.
func (cfg Config) besideLock(
	ctx context.Context, lock *pgx.Conn, every time.Duration, alive func(), do func(context.Context, *pgx.Conn) error,
) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- servers.KeptAlive(cfg.Config).WithPostgres(ctx, do) }()
	for {
		alive()
		select {
		case err := <-done:
			return err
		case <-time.After(every):
		}
		if lost := lock.Ping(ctx); lost != nil {
			cancel()
			if <-done == nil { // do has succeeded all the same
				return nil
			}
			return fmt.Errorf("hold the lock of the repair: %w", lost)
		}
	}
}
