package replication

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"net"

	"github.com/jackc/pgx/v5/pgconn"
)

// records is the network connection below TLS. A walsender makes each message a record of its own. crypto/tls decrypts
// one record at a time, and does not tell whether another has arrived. So records reads ahead itself and hands over one
// record at a time: buffer has what arrived and is not decrypted. It is owned by the reader of the connection.
type records struct {
	net.Conn
	buffer *bufio.Reader // nil until TLS begins
	rest   int           // bytes of the current record that are still to be handed over
}

// recordHeader is the length of type, version and length, in every version of TLS.
const recordHeader = 5

// Read hands crypto/tls the bytes of at most one TLS record. What has arrived beyond it stays in r.buffer, where
// Session.Buffered can see it; crypto/tls does not tell what it has read ahead. Until TLS begins there is no buffer.
func (r *records) Read(b []byte) (int, error) {
	if r.buffer == nil {
		return r.Conn.Read(b)
	}
	if r.rest == 0 {
		header, err := r.buffer.Peek(recordHeader)
		if err != nil {
			return 0, err // a part of the header stays in the buffer
		}
		r.rest = recordHeader + int(binary.BigEndian.Uint16(header[recordHeader-2:]))
	}
	n, err := r.buffer.Read(b[:min(len(b), r.rest)])
	r.rest -= n
	return n, err
}

// buffered returns how many encrypted bytes have arrived and are not read.
func (r *records) buffered() int {
	if r == nil {
		return 0
	}
	return r.buffer.Buffered()
}

// readRecords changes cfg so that a TLS connection reads through s.records, a buffer between the socket and crypto/tls,
// which lets the session see whether more bytes have arrived. The two hooks run when the driver connects: the first
// wraps the socket, and the second gives the wrapper its buffer, or removes the wrapper if the connection has no TLS.
func (s *Session) readRecords(cfg *pgconn.Config) {
	dial := cfg.DialFunc
	cfg.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &records{Conn: conn}, nil
	}
	cfg.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) {
		encrypted, ok := conn.(*tls.Conn)
		if !ok {
			s.records = nil // left by an earlier attempt with TLS
			return conn.(*records).Conn, nil
		}
		s.records = encrypted.NetConn().(*records) // TLS has read nothing yet: the first write does the handshake
		s.records.buffer = bufio.NewReaderSize(s.records.Conn, readBuffer)
		return encrypted, nil
	}
}
