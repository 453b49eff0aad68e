package balance

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/quote"
)

// exclusively runs do unless another repair of the slot is under way.
func (cfg Config) exclusively(ctx context.Context, do func(context.Context, *pgx.Conn) error) error {
	return cfg.locked(ctx, 0, func(ctx context.Context, lock *pgx.Conn) error {
		if pgtext.Pooled(lock.PgConn()) {
			return cfg.besideLock(ctx, lock, time.Second, func() {}, do)
		}
		return do(ctx, lock)
	})
}

// locked calls do with a connection that holds the slot's repair lock. PostgreSQL ends the connection if it is idle for the time
// of the lease; 0 is for ever.
//
// Behind a pooler a session's lock could stay with another client. There the connection holds it in a transaction, and is of no
// other use. That transaction has neither an id nor a snapshot, so VACUUM and the creation of a slot do not wait for it.
func (cfg Config) locked(ctx context.Context, lease time.Duration, do func(context.Context, *pgx.Conn) error) error {
	limits := pgtext.Unlimited + pgtext.SetTimeout("idle_session_timeout", lease) + pgtext.SetTimeout("idle_in_transaction_session_timeout", lease)
	return servers.Setting(cfg.Config, limits).WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		acquire, release := "SELECT pg_try_advisory_lock", "SELECT pg_advisory_unlock_all()"
		if pgtext.Pooled(conn.PgConn()) {
			acquire, release = "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT pg_try_advisory_xact_lock", "ROLLBACK"
		}
		results, err := conn.PgConn().Exec(ctx, acquire+"(hashtextextended("+quote.SQL("relay repair "+cfg.Slot.Slot)+", 0))").ReadAll()
		if err != nil {
			return err
		}
		// Otherwise PostgreSQL frees the lock only a moment after this connection has ended, and a repair that follows at once
		// is refused.
		defer func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
			defer cancel()
			_, _ = conn.Exec(ctx, release) // a broken connection has ended, and the lock with it
		}()
		if string(results[len(results)-1].Rows[0][0]) != "t" {
			return ErrBusy
		}
		return do(ctx, conn)
	})
}

// besideLock runs do with a connection of its own, and ends its context when the lock's connection fails. It calls alive whenever
// that connection has answered.
func (cfg Config) besideLock(
	ctx context.Context, lock *pgx.Conn, every time.Duration, alive func(), do func(context.Context, *pgx.Conn) error,
) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- cfg.WithPostgres(ctx, do) }()
	for {
		alive()
		select {
		case err := <-done:
			return err
		case <-time.After(every):
		}
		if lost := lock.Ping(ctx); lost != nil {
			cancel()
			if <-done == nil {
				return nil
			}
			return fmt.Errorf("hold the lock of the repair: %w", lost)
		}
	}
}
