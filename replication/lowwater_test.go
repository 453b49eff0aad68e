package replication

import (
	"net"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/outbox"
)

// openTCP starts a session over a real socket, because other connections have no low-water mark.
func openTCP(t *testing.T) (*Session, *server) {
	t.Helper()
	near, far := tcpPair(t)
	srv, cfg := serve(t, testDSN, near, far)
	return openAt(t, srv, cfg, testTimeout), srv
}

func tcpPair(t *testing.T) (near, far net.Conn) {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	if near, err = new(net.Dialer).DialContext(t.Context(), "tcp", listener.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if far, err = listener.Accept(); err != nil {
		t.Fatal(err)
	}
	return near, far
}

// After many keepalives the smallest transaction still wakes the session. It is also read if it comes in pieces.
func TestLowWater_TransactionWakes(t *testing.T) {
	t.Parallel()
	s, srv := openTCP(t)
	srv.send(t, walDataAt(1, beginMessage(1, time.Now())), walDataAt(1, outboxRelation()), walDataAt(1, commitMessage(1, 1)))
	var ev outbox.Event
	next := func(want Kind) {
		t.Helper()
		for start := time.Now(); ; {
			m, err := s.Next(time.Now().Add(limit), &ev)
			if err != nil {
				t.Fatal(err)
			}
			if m.Kind == want {
				return
			}
			if m.Kind != None && m.Kind != Other || time.Since(start) > limit {
				t.Fatalf("got kind %d, want %d", m.Kind, want)
			}
		}
	}
	next(Begin)
	next(Commit)
	for i := range 21 {
		at := pglogrepl.LSN(10 * (i + 1))
		for !s.onlyKeepalivesCome() { // one more would end a read by its time, which removes the mark
			srv.send(t, keepaliveAt(at, false))
			next(Keepalive)
		}
		transaction := encode(t, walDataAt(at, beginMessage(at, time.Now())), walDataAt(at, insertMessage(outboxOID, "1", "t", "")),
			walDataAt(at, commitMessage(at, at+1)))
		if i%2 == 1 { // a read that takes the first piece alone may get the rest only after settledPace
			srv.writes <- transaction[:30]
			transaction = transaction[30:]
		} else { // the read does not end after settledPace, so the bytes must wake it
			s.lastRead = time.Now().Add(time.Hour)
		}
		srv.writes <- transaction
		next(Begin)
		next(Event)
		next(Commit)
	}
}

func TestLowWater_BelowTLS(t *testing.T) {
	t.Parallel()
	if s, _ := openTLS(t); s.lowWater.raw == nil {
		t.Error("an encrypted connection has none")
	}
}
