package pgtext

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// Pooled reports whether [Apply] has found a pooler or a proxy that hides the server process. A client cannot tell
// whether that keeps its session between transactions, so the caller must leave nothing in the session: no lock, and no
// temporary object.
func Pooled(conn *pgconn.PgConn) bool { return interposed(conn) != nil }

// localSettings stands between the driver and a pooler. It puts the settings at the start of each transaction,
// including the implicit one of a single statement, and hides the server's responses to them. So callers need no
// transaction of their own, and pay no further round trip. Apart from keepAlive, it belongs to the goroutine that uses
// the connection.
//
// Each request must wait for the end of the previous one, and begin at most one transaction: what follows a COMMIT or a
// Sync in it runs without the settings. PgConn.ExecBatch writes to the socket past it, and CopyFrom from a second
// goroutine, so neither may be used.
type localSettings struct {
	settings []setting

	pooler    io.Writer
	responses pgproto3.Frontend
	unread    bytes.Buffer // the response that the driver is reading

	mu   sync.Mutex // keepAlive holds it while it uses the connection between two transactions
	idle bool       // the next request begins a transaction
	// These count the statements of the present request that are not complete yet. withSettings sets both, and each
	// CommandComplete counts one down.
	beforeAdded int // the driver's statements before the added ones: its BEGIN, if any
	added       int // the statements for the settings, whose responses the driver must not get
}

const localKey = "relay.local"

func interposed(conn *pgconn.PgConn) *localSettings {
	l, _ := conn.CustomData()[localKey].(*localSettings)
	return l
}

// interpose replaces the frontend of a connection that is between two requests. The socket stays, since the driver and
// doctor look at its type for TLS.
func interpose(conn *pgconn.PgConn) {
	l := &localSettings{pooler: conn.Conn(), responses: *conn.Frontend(), idle: conn.TxStatus() == 'I'}
	*conn.Frontend() = *pgproto3.NewFrontend(l, l)
	conn.CustomData()[localKey] = l
}

// change updates the settings with which each later transaction begins behind a pooler, and applies the changes at once
// to a transaction that is open. A setting without a value is removed.
func (l *localSettings) change(ctx context.Context, conn *pgconn.PgConn, changes []setting) error {
	var atOnce string // statements
	for _, s := range changes {
		// This one is set for the session, because the server converts a query before it runs the SET LOCAL in it.
		// Poolers keep the encoding for each client, so it differs only where a proxy has dropped the startup
		// parameter.
		if s.name == "client_encoding" {
			if conn.ParameterStatus(s.name) != s.value {
				atOnce += "SET client_encoding = " + s.sql("DEFAULT") + ";"
			}
			continue
		}
		l.settings = slices.DeleteFunc(l.settings, func(old setting) bool { return old.name == s.name })
		if s.value != "" {
			l.settings = append(l.settings, s)
		}
		if !l.idle {
			atOnce += setLocal([]setting{s})
		}
	}
	if atOnce == "" {
		return nil
	}
	return conn.Exec(ctx, atOnce).Close()
}

// Write sends a request of the driver to the pooler, and adds the settings if the request begins a transaction. The
// driver writes whole messages.
func (l *localSettings) Write(request []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := request
	if l.idle && len(l.settings) > 0 {
		var err error
		if out, err = l.withSettings(request); err != nil {
			return 0, err
		}
	}
	l.idle = false
	n, err := l.pooler.Write(out)
	return min(n, len(request)), err // the driver must not count the added bytes
}

// withSettings returns the first request of a transaction with statements that apply the settings. It notes their place
// and number, so that their responses can be hidden.
func (l *localSettings) withSettings(request []byte) ([]byte, error) {
	switch kind, body, rest := cutMessage(request); kind {
	case 'Q': // the statements of one simple Query are one transaction, which a BEGIN among them continues
		l.added = len(l.settings)
		sql := string(body[:len(body)-1]) // without its final NUL
		out, err := (&pgproto3.Query{String: setLocal(l.settings) + sql}).Encode(nil)
		return append(out, rest...), err
	case 'P', 'B': // Parse or Bind
		return l.extendedWithSettings(request)
	}
	return request, nil
}

// extendedWithSettings is withSettings for the extended protocol. All messages up to Sync are one transaction, but SET
// LOCAL would log a warning there, so it adds one SELECT: at the start, or after the request's BEGIN.
func (l *localSettings) extendedWithSettings(request []byte) ([]byte, error) {
	at := afterBegin(request)
	l.beforeAdded = min(at, 1) // 1 if there is a BEGIN
	l.added = 1
	out := slices.Clone(request[:at])
	for _, m := range []pgproto3.FrontendMessage{
		&pgproto3.Parse{Query: selectSetConfig(l.settings, true)}, &pgproto3.Bind{}, &pgproto3.Execute{},
	} {
		var err error
		if out, err = m.Encode(out); err != nil {
			return nil, err
		}
	}
	return append(out, request[at:]...), nil
}

// afterBegin returns the offset at which the settings go into a request of the extended protocol: behind its first
// statement if that is BEGIN, and else 0. They are applied by a SELECT, after which BEGIN could not choose the
// isolation level.
func afterBegin(request []byte) int {
	kind, body, rest := cutMessage(request)
	if kind != 'P' || !bytes.HasPrefix(body, []byte("\x00BEGIN")) { // Parse, of a statement with an empty name
		return 0
	}
	for len(rest) > 0 {
		kind, _, rest = cutMessage(rest)
		if kind == 'E' { // Execute ends the statement
			return len(request) - len(rest)
		}
	}
	return 0
}

// cutMessage splits off the first message: a byte for its kind, its length without that byte, and its body.
func cutMessage(messages []byte) (kind byte, body, rest []byte) {
	end := 1 + binary.BigEndian.Uint32(messages[1:])
	return messages[0], messages[5:end], messages[end:]
}

// Read gives the driver the server's responses, without those to the statements that Write has added for the settings.
func (l *localSettings) Read(p []byte) (int, error) {
	for l.unread.Len() == 0 {
		response, err := l.responses.Receive()
		if err != nil {
			return 0, err
		}
		if err := l.pass(response); err != nil {
			return 0, err
		}
	}
	return l.unread.Read(p)
}

// pass appends a response to l.unread, from which the driver reads, unless it answers a statement that Write has added.
func (l *localSettings) pass(response pgproto3.BackendMessage) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	hidden := l.answersAdded(response)
	l.advance(response)
	if hidden {
		return nil
	}
	encoded, err := response.Encode(l.unread.AvailableBuffer())
	if err != nil {
		return err
	}
	l.unread.Write(encoded)
	return nil
}

// answersAdded reports whether a response answers a statement that Write has added for the settings, so that the driver
// must not see it. An error does not count, since the server then skips the whole request.
func (l *localSettings) answersAdded(response pgproto3.BackendMessage) bool {
	switch response.(type) {
	case *pgproto3.ParseComplete, *pgproto3.BindComplete, *pgproto3.DataRow, *pgproto3.CommandComplete:
		return l.beforeAdded == 0 && l.added > 0
	}
	return false
}

// advance follows the request's progress: CommandComplete ends a statement, and ReadyForQuery ends the request. The
// driver's BEGIN, if there is one, completes first, and then the statements that were added for the settings.
func (l *localSettings) advance(response pgproto3.BackendMessage) {
	switch response := response.(type) {
	case *pgproto3.CommandComplete:
		if l.beforeAdded > 0 {
			l.beforeAdded--
		} else if l.added > 0 {
			l.added--
		}
	case *pgproto3.ReadyForQuery:
		l.idle = response.TxStatus == 'I'
		l.beforeAdded = 0
		l.added = 0
	}
}

// ErrTimeout is the error of a statement that [ExecOutsideTransaction] has cancelled.
var ErrTimeout = errors.New("it has waited too long")

// ExecOutsideTransaction runs a statement that PostgreSQL refuses in a transaction block, and that needs no setting but
// lock_timeout. Behind a pooler no setting can reach it, so there it is cancelled after that time.
func ExecOutsideTransaction(ctx context.Context, conn *pgconn.PgConn, sql string, lockTimeout time.Duration) error {
	l := interposed(conn)
	if l == nil {
		return conn.Exec(ctx, sql).Close()
	}
	settings := l.settings
	l.settings = nil // so Write adds nothing
	result := conn.Exec(ctx, sql)
	l.settings = settings
	stop := cancelEvery(ctx, conn, lockTimeout)
	err := result.Close()
	stop()
	if refusal, is := errors.AsType[*pgconn.PgError](err); is && refusal.Code == "57014" { // query_canceled
		return fmt.Errorf("%w: %w", ErrTimeout, err)
	}
	return err
}

// cancelEvery requests the cancellation of the connection's statement after each pause, until stop is called. One
// request is not enough: a pooler ignores it while the statement waits for a server connection.
func cancelEvery(ctx context.Context, conn *pgconn.PgConn, pause time.Duration) (stop func()) {
	done := make(chan struct{})
	var cancelling sync.WaitGroup
	cancelling.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(pause):
				_ = conn.CancelRequest(ctx) // the next turn tries again
			}
		}
	})
	return func() {
		close(done)
		cancelling.Wait()
	}
}
