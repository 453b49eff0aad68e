package inboxdb

import (
	"context"
	"errors"
	"io"
	"net"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// LostError means that the connection to the database broke, could not be made, or was of no use: it is read-only, or
// an earlier handler has changed its settings. It is also the error of every commit that is in doubt.
type LostError struct {
	Err      error
	begun    bool      // a transaction had begun, so its work may be the cause
	server   time.Time // on which it had
	answered bool      // PostgreSQL itself has answered the commit, so there was no outage
}

func (e *LostError) Error() string { return e.Err.Error() }

func (e *LostError) Unwrap() error { return e.Err }

// SQLState returns the code of an error of PostgreSQL, "" for any other.
func SQLState(err error) string {
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refused.Code
	}
	return ""
}

const readOnlyTransaction = "25006" // SQLSTATE

// Await waits until the database accepts writes, after an attempt that began at since has lost its connection or failed
// in its commit. Only one caller polls at a time. Between two questions Await calls pause, and gives up if that returns
// false.
//
// It reports whether the database was unreachable or replaced during the attempt. If it was not, the attempt's work is
// the cause: by a deadline of its handler, or by what it does to the server.
func (d *Database) Await(
	ctx context.Context, lost *LostError, since time.Time, pause func(reason error) bool,
) (unreachable bool) {
	if lost.answered { // a question would need another connection, and the lack of one would look like an outage
		return false
	}
	d.outage.Lock()
	defer d.outage.Unlock()
	reason := error(lost)
	db := d.db
	if lost.begun { // the answer decides whether the attempt counts, and a busy pool must not look like an outage
		db = d.spare
	}
	for {
		server, err := askPrimary(ctx, d.restored(db))
		if err == nil {
			otherServer := !server.Equal(lost.server)
			outageSeen := d.lastOutage.After(since) // by this caller or another one
			// Before the transaction had begun, its work cannot have broken the connection.
			return !lost.begun || otherServer || outageSeen
		}
		if errors.Is(err, errReadOnly) { // so are the other sessions, probably, and each would cost a pause
			d.resetPool()
		}
		d.lastOutage = time.Now()
		if !pause(reason) {
			return true
		}
		reason = err
		db = d.db // the attempt no longer counts, and the pool may work while the spare cannot log in
	}
}

// LoginFailed reports whether err is that of a new connection. The second type is that of a pool from pgxpool.New2.
func LoginFailed(err error) bool {
	return errors.As(err, new(*pgconn.ConnectError)) || errors.As(err, new(*pgconn.ConnectionError))
}

// Down tells a database that may come back from one that refuses these credentials or settings.
func Down(err error) bool {
	if code := SQLState(err); code != "" {
		const connection, resources, intervention = "08", "53", "57" // classes
		const lockTimeout = "55P03"
		class := code[:min(2, len(code))]
		transientClass := class == connection || class == resources || class == intervention
		return transientClass || code == readOnlyTransaction || code == lockTimeout
	}
	noPrimary := errors.Is(err, pgconn.ErrReadOnlyConnection) || errors.Is(err, pgconn.ErrStandbyConnection)
	return NetworkDown(err) || noPrimary || errors.Is(err, pgconn.ErrConnClosed)
}

// NetworkDown reports whether a server could not be reached, was silent, or has hung up.
func NetworkDown(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Op != "remote error" // a TLS alert
	}
	return errors.As(err, new(*net.DNSError)) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, io.EOF) ||
		errors.Is(err, io.ErrUnexpectedEOF)
}
