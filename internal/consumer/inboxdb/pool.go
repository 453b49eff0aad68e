package inboxdb

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/limits"
)

const (
	connectTimeout   = 3 * time.Second // for each host
	pingTimeout      = 3 * time.Second // for an idle connection, which pgx pings before it hands it out
	extraConnections = 4               // beside those of the handlers: for retries, held events, the history and Prune
)

// OpenPool returns a pool for so many workers, without waiting for a connection. config is a database URL as pgx has
// parsed it. configure can override the defaults, and may be nil. The pool calls lockedOut if PostgreSQL has refused
// every login for a minute. If pgx has misread the URL and configure does not correct that, the error is a
// [MisreadError].
func OpenPool(
	ctx context.Context, config *pgxpool.Config, workers int, configure func(*pgxpool.Config), log *slog.Logger,
	lockedOut func(error),
) (*pgxpool.Pool, error) {
	setPoolDefaults(ctx, config, workers)
	files := newCredentials(config.ConnConfig, log)
	urlIsMisread := misreading(config.ConnConfig) != ""
	if configure != nil {
		configure(config)
	}
	if reason := misreading(config.ConnConfig); urlIsMisread && reason != "" {
		return nil, MisreadError(reason)
	}
	abandonBroken(config)

	var opened atomic.Pointer[pgxpool.Pool] // with pool_min_conns, logins begin before NewWithConfig returns
	refusals := newLockout(ctx)
	prepareLogins(config, files, func(refusal error) {
		if pool := opened.Load(); pool != nil && refusals.refused(time.Now(), pool.Stat().AcquireCount()) {
			lockedOut(fmt.Errorf("PostgreSQL has refused every login for a minute: %w", refusal))
		}
	})
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("configure the pool: %w", err)
	}
	opened.Store(pool)
	return pool, nil
}

// setPoolDefaults gives a pool room for all workers, short timeouts and sessions in UTF-8, and has it connect only to a
// host that accepts writes. The URL can enlarge the pool, and set other timeouts or another kind of host; but
// connect_timeout=0 and target_session_attrs=any count as not set.
func setPoolDefaults(ctx context.Context, config *pgxpool.Config, workers int) {
	config.MaxConns = max(config.MaxConns, int32(workers)+extraConnections)
	config.PingTimeout = cmp.Or(config.PingTimeout, limits.Of(ctx).Connect, pingTimeout)
	conn := config.ConnConfig
	if conn.ConnectTimeout == 0 { // connect_timeout sets both
		conn.ConnectTimeout = cmp.Or(limits.Of(ctx).Connect, connectTimeout)
		conn.DialFunc = (&net.Dialer{Timeout: conn.ConnectTimeout}).DialContext
	}
	if conn.ValidateConnect == nil {
		conn.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
	}
	// pgx sends UTF-8 without saying so, and PostgreSQL would expect the database's encoding.
	conn.RuntimeParams["client_encoding"] = cmp.Or(conn.RuntimeParams["client_encoding"], "UTF8")
}

// prepareLogins makes the pool prepare each new connection: it rereads password and CA, has a refused login reported to
// refused, and tries the hosts last that have recently been silent. The spare pool inherits that. The caller's
// BeforeConnect sees the current credentials, and may replace any setting.
func prepareLogins(config *pgxpool.Config, files credentials, refused func(error)) {
	var silent silentHosts
	callers := config.BeforeConnect
	config.BeforeConnect = func(ctx context.Context, conn *pgx.ConnConfig) error {
		files.reread(conn)
		if callers != nil {
			if err := callers(ctx, conn); err != nil {
				return err
			}
		}
		onRefusal(conn, refused)
		silent.watch(conn)
		silent.recent(time.Now()).postpone(ctx, conn)
		return nil
	}
}

// abandonBroken makes a pool close the socket of a broken connection within connectTimeout. Otherwise pgx waits 15 s
// for a vanished server to hang up, and the connection keeps its place in the pool for so long.
//
// That time is for pgx's cancel request, which PgBouncer passes on only while its client is connected. Without the
// request, an interrupted statement would run on, and keep its locks.
func abandonBroken(config *pgxpool.Config) {
	callers := config.BeforeClose
	config.BeforeClose = func(conn *pgx.Conn) {
		if callers != nil {
			callers(conn)
		}
		if conn.IsClosed() {
			select {
			case <-conn.PgConn().CleanupDone():
			case <-time.After(connectTimeout):
			}
			_ = socketBelow(conn).Close()
		}
	}
}
