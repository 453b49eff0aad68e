package pgtext

import (
	"io"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// keepAliveEvery is a third of the shortest idle timeout that relay supports in a load balancer.
const keepAliveEvery = 5 * time.Second

// KeepAlive keeps a load balancer from closing a connection while its owner waits, for a long statement or for anything
// else. TCP keepalives do not: a proxy answers them itself, and counts only data. Call it after the first [Apply],
// which finds a pooler, and call stop after closing the connection.
//
// It sends the protocol's Flush, which has no response, so the owner can go on using the connection. Any message stops
// the server's idle timeouts until the next statement, so a connection that relies on those to end its locks must not
// use it.
func KeepAlive(conn *pgconn.PgConn) (stop func()) {
	if pooler := interposed(conn); pooler != nil {
		return repeatedly(pooler.keepAlive)
	}
	socket := conn.Conn()
	return repeatedly(func() error { return send(socket, &pgproto3.Flush{}) })
}

// KeepWalsenderAlive is KeepAlive for a replication connection that creates a slot, and then holds its exported
// snapshot.
//
// A query would end that snapshot, and a walsender that waits for WAL takes a Flush for a violation of the protocol. It
// accepts a standby status update in both states, and one without an LSN confirms nothing.
func KeepWalsenderAlive(conn *pgconn.PgConn) (stop func()) {
	const updateBytes = 1 + 3*8 + 8 + 1 // the type, three LSNs, a time, and whether a reply is requested
	update := &pgproto3.CopyData{Data: make([]byte, updateBytes)}
	update.Data[0] = 'r'
	socket := conn.Conn()
	return repeatedly(func() error { return send(socket, update) })
}

// send writes a message in one call, which a socket keeps apart from the calls of the driver.
func send(socket io.Writer, m pgproto3.FrontendMessage) error {
	encoded, err := m.Encode(nil)
	if err != nil {
		return err
	}
	_, err = socket.Write(encoded)
	return err
}

// repeatedly calls ping in the background, once in keepAliveEvery, until stop is called or a ping fails. It drops that
// error, because the connection's owner gets the same failure at its next request.
func repeatedly(ping func() error) (stop func()) {
	stopped := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for {
			select {
			case <-stopped:
				return
			case <-time.After(keepAliveEvery):
			}
			if err := ping(); err != nil {
				return
			}
		}
	})
	return func() {
		close(stopped)
		running.Wait()
	}
}

// keepAlive sends one ping through a pooler: a Flush, unless the connection is idle between two transactions. There a
// Flush would make the pooler assign a server connection, and keep it until a response that never comes. So it sends an
// empty query instead, and reads the response itself, which the driver never sees.
func (l *localSettings) keepAlive() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.idle {
		return send(l.pooler, &pgproto3.Flush{})
	}
	if err := send(l.pooler, &pgproto3.Query{String: "-- ping"}); err != nil {
		return err
	}
	for {
		response, err := l.responses.Receive()
		if err != nil {
			return err
		}
		if _, ready := response.(*pgproto3.ReadyForQuery); ready {
			return nil
		}
	}
}
