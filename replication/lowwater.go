package replication

import (
	"net"
	"syscall"
	"time"
)

// lowWater is the socket's low-water mark: how many bytes must have arrived before the kernel wakes the process. Beside
// busy tables most of the bytes are keepalives, one for each commit, and nobody waits for them. A read still takes all
// bytes that are there.
type lowWater struct {
	raw   syscall.RawConn // nil: this connection has no such mark
	bytes int             // the present mark
	apply func(fd uintptr)
}

// transactionBytes is less than the size of any transaction with an outbox row: three messages in their frames. Linux
// would count a much larger mark as too large for the receive buffer, and offer the server a smaller TCP window.
const transactionBytes = 3*(5+walDataHeader) + beginLength + insertLength + commitLength

// The rows of a backlog are late anyway, so they may wait for each other. If each of them woke the process, it would
// take the processor from the walsender, which needs it most with TLS.
const (
	backlogAfter = 10 * time.Millisecond // between a commit and the sending of its rows
	backlogBytes = 16 << 10
	backlogPace  = 5 * time.Millisecond
)

// setLowWater sets the socket's low-water mark for the next read: how many bytes must arrive before the kernel wakes
// the process. It returns the time at which the read must end even with fewer bytes, at the latest deadline.
//   - In a backlog the mark is many rows.
//   - While only keepalives come, the mark is one transaction. The keepalives are read together with it, or when a
//     confirmation could go out.
//   - While transactions come, the mark is the first byte: the rest has arrived when the relay is awake.
func (s *Session) setLowWater(deadline time.Time) time.Time {
	bytes := 1
	end := deadline
	switch {
	case s.lowWater.raw == nil: // this connection has no such mark
	case s.backlog:
		bytes = backlogBytes
		end = s.lastRead.Add(backlogPace)
	case s.onlyKeepalivesCome():
		bytes = transactionBytes
		end = s.lastRead.Add(settledPace)
	}
	s.lowWater.set(bytes)
	if end.Before(deadline) {
		return end
	}
	return deadline
}

// onlyKeepalivesCome reports whether the server has lately sent nothing but keepalives, and no transaction is partly
// read. The next event then comes with a whole transaction, which reaches a mark of transactionBytes.
func (s *Session) onlyKeepalivesCome() bool {
	// One keepalive follows each transaction of the outbox. A second one shows that no further one has followed.
	const others = 2
	return s.keepalives >= others && !s.tx.open && !s.streaming.holds() && !s.Buffered()
}

func (l *lowWater) init(conn net.Conn) {
	if c, ok := conn.(*net.TCPConn); ok { // other sockets ignore the mark
		if raw, err := c.SyscallConn(); err == nil {
			l.raw = raw
		}
	}
	l.bytes = 1
	l.apply = func(fd uintptr) { setSocketLowWater(fd, l.bytes) }
}

func (l *lowWater) set(bytes int) {
	if l.raw == nil || bytes == l.bytes {
		return
	}
	l.bytes = bytes
	_ = l.raw.Control(l.apply) // a closed connection fails the next read
}
