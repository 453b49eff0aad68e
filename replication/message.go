package replication

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/outbox"
)

var errProtocol = errors.New("malformed replication message")

// Lengths of the fixed parts, https://www.postgresql.org/docs/current/protocol-replication.html and
// https://www.postgresql.org/docs/current/protocol-logicalrep-message-formats.html
const (
	walDataHeader   = 1 + 8 + 8 + 8     // type, start of the data, end of the WAL, time of sending
	keepaliveLength = 1 + 8 + 8 + 1     // type, end of the WAL, time of sending, request for an answer
	beginLength     = 1 + 8 + 8 + 4     // type, commit LSN, commit time, xid
	insertLength    = 1 + 4 + 1 + 2     // type, relation's OID, 'N', number of the columns that follow
	commitLength    = 1 + 1 + 8 + 8 + 8 // type, flags, commit LSN, end LSN, commit time
)

// The types of messages in PostgreSQL's wire protocol.
const (
	wireCopyData        = 'd'
	wireCopyDone        = 'c'
	wireCommandComplete = 'C'
	wireError           = 'E'
	wireReadyForQuery   = 'Z'
)

// The types of pgoutput's messages, which arrive inside CopyData. Some have the same letters as those above.
const (
	msgBegin        = 'B'
	msgCommit       = 'C'
	msgRelation     = 'R'
	msgInsert       = 'I'
	msgStreamStart  = 'S'
	msgStreamStop   = 'E'
	msgStreamAbort  = 'A'
	msgStreamCommit = 'c'
)

// copyData reads one message of the replication stream: a message of pgoutput behind its header, or a keepalive. It
// sets s.backlog if the server sends a transaction long after its commit, so that the next reads wait for more rows at
// once.
func (s *Session) copyData(data []byte, ev *outbox.Event) (Message, error) {
	s.lastRead = time.Now()
	switch {
	case len(data) > walDataHeader && data[0] == pglogrepl.XLogDataByteID:
		read := s.walData
		if s.streaming != nil {
			read = s.streamData
		}
		m, err := read(data[walDataHeader:], ev)
		if s.tx.open { // both times are the server's
			sentAt := pgTime(binary.BigEndian.Uint64(data[walDataHeader-8:]))
			s.backlog = sentAt.Sub(s.tx.commitTime) > backlogAfter
		}
		return m, err
	case len(data) >= keepaliveLength && data[0] == pglogrepl.PrimaryKeepaliveMessageByteID:
		walEnd := lsn(data[1:])
		wantsAnswer := data[keepaliveLength-1] != 0
		return s.keepalive(walEnd, wantsAnswer)
	}
	return Message{}, errProtocol
}

// keepalive returns the Message for a keepalive, and counts it for setLowWater. If the server requests an answer, the
// next status update becomes due at once. It returns ErrServerStopping if such requests show that the server waits to
// shut down.
func (s *Session) keepalive(walEnd pglogrepl.LSN, request bool) (Message, error) {
	s.keepalives++
	if request {
		// A stopping server asks again after each answer. No low-water mark may delay its next request.
		s.keepalives = 0
		s.status.requested = true
		if s.stopping.requested(walEnd, s.status.confirmed, s.lastRead) {
			return Message{}, fmt.Errorf("it waits for a confirmation that cannot be given: %w", ErrServerStopping)
		}
	}
	return Message{Kind: Keepalive, WALEnd: walEnd}, nil
}

// walData decodes one pgoutput message of protocol 1, and keeps track of the open transaction in s.tx. data is without
// the XLogData header, whose LSNs are useless here: a Relation has 0, and the rows of one COPY share theirs.
func (s *Session) walData(data []byte, ev *outbox.Event) (Message, error) {
	switch data[0] {
	case msgBegin:
		if len(data) < beginLength || s.tx.open {
			return Message{}, fmt.Errorf("begin: %w", errProtocol)
		}
		s.keepalives = 0
		// After the type come the commit LSN (8 bytes), the commit time (8) and the xid.
		s.tx = transaction{open: true, commitLSN: lsn(data[1:]), commitTime: pgTime(binary.BigEndian.Uint64(data[9:]))}
		s.tx.xid = binary.BigEndian.Uint32(data[17:])
		return Message{Kind: Begin}, nil
	case msgCommit:
		if len(data) < commitLength || !s.tx.open {
			return Message{}, fmt.Errorf("commit: %w", errProtocol)
		}
		s.tx.open = false
		// The end LSN follows the type, the flags (1 byte) and the commit LSN (8).
		return Message{Kind: Commit, EndLSN: lsn(data[10:])}, nil
	case msgRelation:
		return Message{Kind: Other}, s.decoder.Relation(data)
	case msgInsert:
		return s.insert(data, ev)
	}
	return Message{Kind: Other}, nil // Update, Delete, Truncate, Type, Origin, Message, and messages of later servers
}

// insert decodes an Insert message into ev, if its row is an event. If the row's table is unresolved, the session holds
// the message for the next call of Next.
func (s *Session) insert(data []byte, ev *outbox.Event) (Message, error) {
	if !s.tx.open {
		return Message{}, fmt.Errorf("insert outside a transaction: %w", errProtocol)
	}
	ours, err := s.decoder.Insert(data, ev)
	if errors.Is(err, outbox.ErrUnresolved) {
		s.held = data
	}
	if err != nil {
		return Message{}, fmt.Errorf("transaction with commit LSN %s: %w", s.tx.commitLSN, err)
	}
	if !ours {
		return Message{Kind: Other}, nil
	}
	ev.Position = outbox.Position{CommitLSN: s.tx.commitLSN, Index: s.tx.events}
	ev.CommitTime = s.tx.commitTime
	s.tx.events++
	return Message{Kind: Event}, nil
}

// XID returns the id of the open transaction, or else of the last one.
func (s *Session) XID() uint32 { return s.tx.xid }

func lsn(b []byte) pglogrepl.LSN { return pglogrepl.LSN(binary.BigEndian.Uint64(b)) }

// pgEpoch is 2000-01-01 UTC, from which PostgreSQL counts, in microseconds of Unix time.
const pgEpoch = 946684800 * 1_000_000

func pgTime(us uint64) time.Time { return time.UnixMicro(pgEpoch + int64(us)).UTC() }
