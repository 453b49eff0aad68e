package inboxdb

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// When the database's host vanishes, a transaction waits for its answer until the kernel gives up, a quarter of an hour
// later. No deadline can tell that from a slow statement or a wait for a lock. So a Database asks on the spare
// connection which server is the primary, and interrupts transactions only when another one answers. A server is known
// by the time of its start, which is the same through a pooler.
const (
	askPrimaryEvery = 2 * time.Second

	serverStart   = MicrosOf + `pg_postmaster_start_time()` + MicrosEnd
	serverColumns = serverStart + `, current_setting('transaction_read_only')::bool`
)

var (
	errReadOnly   = errors.New("the session is read-only")
	errNewPrimary = errors.New("another server is the primary")
)

// scanServer reads serverColumns, and returns the time of the server's start, which identifies it. The error is
// errReadOnly if the session cannot write. ignored has a nil for each further column of the row.
func scanServer(row pgx.Row, ignored ...any) (server time.Time, err error) {
	var readOnly bool
	if err := row.Scan(append([]any{IntoTime(&server), &readOnly}, ignored...)...); err != nil {
		return server, err
	}
	if readOnly {
		return server, errReadOnly
	}
	return server, nil
}

// askPrimary identifies the server that db leads to, by the time of its start. It returns an error if that server does
// not accept writes.
func askPrimary(ctx context.Context, db DB) (server time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, QuestionTimeout)
	defer cancel()
	statements := &pgx.Batch{}
	statements.Queue(`SELECT ` + serverColumns).QueryRow(func(row pgx.Row) (err error) {
		server, err = scanServer(row)
		return err
	})
	err = transact(ctx, db, statements, nil)
	return server, err
}

// FollowPrimary asks periodically which server is the primary, until ctx ends. When another one answers, it abandons
// the former one. The first is the one that Inspect has found.
func (d *Database) FollowPrimary(ctx context.Context) {
	primary := d.firstServer
	var everReplaced, timedOut bool
	_, resettable := d.db.(*pgxpool.Pool)
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(askPrimaryEvery):
		}
		server, err := askPrimary(ctx, d.spare)
		timedOutBefore := timedOut
		timedOut = errors.Is(err, context.DeadlineExceeded)
		if timedOut && !timedOutBefore {
			d.log.Warn("the database does not answer: open transactions wait until it does, or until another server replaces it")
		}
		if err != nil { // the workers tell of a database that is unreachable
			continue
		}
		if !server.Equal(primary) {
			primary = server
			everReplaced = true
			d.abandonOtherServers(primary)
		} else if everReplaced && !resettable {
			// A DB that cannot be reset still hands out connections to the former server, on which Begin hangs.
			stuckInBegin := func(f *flight) bool { return f.socket == nil && time.Since(f.began) > QuestionTimeout }
			d.flights.interrupt(stuckInBegin)
		}
	}
}

// abandonOtherServers resets the pool, and interrupts the transactions that are not known to run on the new primary,
// which could otherwise wait for many minutes.
func (d *Database) abandonOtherServers(primary time.Time) {
	d.resetPool()
	n := d.flights.interrupt(func(f *flight) bool { return !f.server.Equal(primary) })
	d.log.Warn("the database has restarted, or another server has replaced it: a failover or a restore can lose effects, "+
		"which relay verify --inbox-url finds while the stream has their messages", "started", primary, "interrupted_transactions", n)
}

// resetPool closes the idle connections, and the others when they return.
func (d *Database) resetPool() {
	if pool, ok := d.db.(*pgxpool.Pool); ok {
		pool.Reset()
	}
}

// flights are the open transactions of DoMarked. It is safe for concurrent use.
type flights struct {
	mu   sync.Mutex
	open []*flight
}

// flight is an open transaction. The mutex of its flights guards it until its end.
type flight struct {
	began       time.Time
	cancelBegin context.CancelFunc
	socket      net.Conn  // nil until it has a connection
	server      time.Time // zero until that has answered, and so before any handler is called
	interrupted bool
}

// start returns the context for the Begin of a new flight.
func (all *flights) start(ctx context.Context) (context.Context, *flight) {
	ctx, cancel := context.WithCancel(ctx)
	f := &flight{began: time.Now(), cancelBegin: cancel}
	all.update(func() { all.open = append(all.open, f) })
	return ctx, f
}

func (all *flights) end(f *flight) {
	all.update(func() { all.open = slices.DeleteFunc(all.open, func(other *flight) bool { return other == f }) })
	f.cancelBegin()
}

func (all *flights) update(change func()) {
	all.mu.Lock()
	defer all.mu.Unlock()
	change()
}

// interrupt makes the next or present statement of the chosen transactions fail, and returns their number. It closes
// the socket, because a handler may use a context of its own. A transaction without a socket is still in Begin, which
// is cancelled instead.
func (all *flights) interrupt(chosen func(*flight) bool) (n int) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, f := range all.open {
		if !chosen(f) {
			continue
		}
		n++
		f.interrupted = true
		if f.socket == nil {
			f.cancelBegin()
		} else {
			_ = f.socket.Close()
		}
	}
	return n
}

// socketOf returns a transaction's connection below TLS, whose Close would wait to send an alert.
func socketOf(tx pgx.Tx) net.Conn { return socketBelow(tx.Conn()) }

func socketBelow(conn *pgx.Conn) net.Conn {
	socket := conn.PgConn().Conn()
	if secure, ok := socket.(*tls.Conn); ok {
		return secure.NetConn()
	}
	return socket
}
