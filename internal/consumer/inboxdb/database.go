// Package inboxdb is a consumer's access to its database: transactions that tell a lost connection from a failure, the
// watch for a failover, and the pool that inbox.Serve opens. It knows neither events nor NATS.
//
// Once a handler's SET has hidden the inbox's tables, Do, Ask and DoMarked of a [Database] restore search_path and
// role, so a caller cannot forget that.
//
// Most of its tests are in other packages (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./inbox
package inboxdb

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// QuestionTimeout bounds a transaction that runs no handler and waits for no claim.
const QuestionTimeout = 5 * time.Second

// DB begins transactions, like inbox.DB.
type DB interface {
	Begin(ctx context.Context) (pgx.Tx, error)
}

// Database is the program's DB during one call of inbox.Run. After Inspect it is safe for concurrent use.
type Database struct {
	db         DB
	spare      DB // answers even if the workers have taken all connections of db
	closeSpare func()
	log        *slog.Logger

	// Inspect sets these.
	pooled       bool            // a connection pooler is in front of the database
	prepares     bool            // the connections rely on prepared statements
	firstServer  time.Time       // the primary at the start; see failover.go
	settings     sessionSettings // at the start; see settings.go
	asynchronous bool            // the log has said that synchronous_commit is off; see durable.go

	restores atomic.Bool // each transaction begins by restoring the settings
	flights  flights

	outage     sync.Mutex // held while a worker waits for the database
	lastOutage time.Time  // when the database last did not answer; guarded by outage
}

// Open does not connect. It adds a spare connection to db: a pool of one with the same settings. If db is no pgx pool,
// it is its own spare. Open also warns of settings of db that can stall a consumer with so many workers.
//
// While the server or a pooler refuses the spare connection, no transaction of a former primary or of a frozen replica
// is ended, and neither a heartbeat nor an expired message is recorded. Nor does an attempt count that has lost its
// connection, so an event that always breaks its connection is tried without a limit.
func Open(ctx context.Context, db DB, workers int, log *slog.Logger) (*Database, error) {
	pool, ok := db.(*pgxpool.Pool)
	if !ok {
		return &Database{db: db, spare: db, closeSpare: func() {}, log: log}, nil
	}
	config := pool.Config()
	if int(config.MaxConns) <= workers {
		log.Warn("the pool has no more connections than Concurrency, so a handler that takes one itself can wait for ever: raise pool_max_conns",
			"max_conns", config.MaxConns, "concurrency", workers)
	}
	if lacksConnectTimeout(config) {
		log.Warn("the pool has several hosts and no connect_timeout, so a host that has vanished blocks each new connection for minutes: " +
			"add connect_timeout=3 to the URL")
	}
	spare, err := openSpare(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("copy the pool's configuration: %w", err)
	}
	return &Database{db: db, spare: spare, closeSpare: spare.Close, log: log}, nil
}

// openSpare returns a pool of one connection. It changes config, which is a copy of the program's.
func openSpare(ctx context.Context, config *pgxpool.Config) (*pgxpool.Pool, error) {
	config.MaxConns = 1
	config.MinConns = 0
	config.MinIdleConns = 0
	config.MaxConnIdleTime = time.Minute
	abandonBroken(config)
	if config.New2Options == nil {
		return pgxpool.NewWithConfig(ctx, config)
	}
	// NewWithConfig panics at the configuration of a pool from New2.
	options := *config.New2Options
	options.MaxConns = config.MaxConns
	options.MinConns = &config.MinConns
	options.MinIdleConns = &config.MinIdleConns
	options.MaxConnIdleTime = &config.MaxConnIdleTime
	options.BeforeClose = config.BeforeClose
	return pgxpool.New2(ctx, config.ConnString(), options)
}

// Close closes the spare connection. The DB stays the program's.
func (d *Database) Close() { d.closeSpare() }

// lacksConnectTimeout reports whether a pool has several hosts, and no limit after which it tries the next one.
func lacksConnectTimeout(config *pgxpool.Config) bool {
	conn := config.ConnConfig
	if config.New2Options != nil { // such a pool parses its string only when it connects
		var err error
		conn, err = pgx.ParseConfig(config.ConnString())
		if err != nil {
			return false // if the string is wrong, the first connection says so
		}
	}
	return conn.ConnectTimeout == 0 && severalHosts(conn)
}

// severalHosts ignores the fallbacks that sslmode adds for the same host.
func severalHosts(c *pgx.ConnConfig) bool {
	return slices.ContainsFunc(c.Fallbacks, func(f *pgconn.FallbackConfig) bool {
		return f.Host != c.Host || f.Port != c.Port
	})
}
