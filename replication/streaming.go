package replication

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/outbox"
)

// MaxHeldBytes bounds the memory for the rows of all open streamed transactions of a session.
const MaxHeldBytes = 32 << 20

// Lengths of the messages of protocol 2. Inside a stream block, a row or a relation has an xid after its type.
const (
	xidLength          = 4
	streamStartLength  = 1 + xidLength + 1
	streamAbortLength  = 1 + 2*xidLength
	streamCommitLength = xidLength + commitLength
)

// streaming is the state of protocol 2.
type streaming struct {
	open  map[uint32]*streamed // the transactions that have neither committed nor aborted, by top-level xid
	block *streamed            // the one whose block is being read, from Stream Start to Stream Stop; else nil
	held  int                  // bytes of all open transactions, at most MaxHeldBytes

	commit     *streamed       // from Stream Commit until its replay has ended; nothing is read meanwhile (I1)
	unverified []uint32        // the subtransactions of commit, until they are known not to be rolled back
	failed     *StreamingError // once it is set, Next returns nothing else

	arrivals  uint64            // numbers the changes in the order in which the server has sent them
	described map[uint32]change // by OID: the Relation message that the server takes as known
}

func newStreaming() *streaming {
	return &streaming{open: map[uint32]*streamed{}, described: map[uint32]change{}}
}

// streamed is a transaction that the server has begun to send before its commit.
type streamed struct {
	tx        transaction
	end       pglogrepl.LSN   // of its commit record, known at Stream Commit
	changes   []change        // in the order of their arrival; the replay removes them
	bytes     int             // its part of streaming.held
	subxacts  map[uint32]bool // the xids of the subtransactions that have a change
	relations map[uint32]bool // the OIDs that have a Relation message
	outdated  []uint32        // relations whose newer description must be restored after the replay
	tainted   bool            // a subtransaction was aborted: see abort
}

// takeChange removes the oldest change, and returns it.
func (t *streamed) takeChange() change {
	c := t.changes[0]
	t.changes[0] = change{} // so that its memory can be freed
	t.changes = t.changes[1:]
	return c
}

// change is a Relation or Insert message, in the format of protocol 1. It is not decoded before the commit, because its
// relation may have columns that no other transaction sees.
type change struct {
	data    []byte
	arrival uint64
	xid     uint32
}

// overhead is what a change or a transaction costs besides its messages, in slices and maps that grow by doubling.
const overhead = 128

func (c change) size() int        { return cap(c.data) + overhead }
func (c change) relation() uint32 { return binary.BigEndian.Uint32(c.data[1:]) }

// streamData reads one pgoutput message of protocol 2. A large transaction comes in blocks, from Stream Start to Stream
// Stop, whose rows are held until its Stream Commit. Between the blocks, ordinary transactions come as in protocol 1.
func (s *Session) streamData(data []byte, ev *outbox.Event) (Message, error) {
	st := s.streaming
	kind := data[0]
	inBlock := st.block != nil
	switch {
	case s.wouldNest(kind):
		return Message{}, fmt.Errorf("message %q inside another transaction: %w", kind, errProtocol)
	case inBlock && kind == msgStreamStop:
		st.block = nil
	case inBlock && (kind == msgRelation || kind == msgInsert):
		st.hold(data)
	case kind == msgRelation && len(data) > 1+4: // it has a type and an OID
		st.rememberRelation(data)
		return s.walData(data, ev)
	case kind == msgStreamStart, kind == msgStreamAbort, kind == msgStreamCommit:
		if err := st.control(data); err != nil {
			return Message{}, err
		}
	default:
		return s.walData(data, ev)
	}
	s.adaptReading()
	return Message{Kind: Other}, nil
}

// adaptReading sets how the next message is read, after a block may have begun, grown or ended.
func (s *Session) adaptReading() {
	st := s.streaming
	s.frames.streamed = st.block != nil
	s.frames.room = MaxHeldBytes - st.held
	s.backlog = st.block != nil && st.block.bytes > backlogBytes // nobody waits for uncommitted rows
}

// rememberRelation keeps a copy of a Relation message from outside a block, which applies at once. The replay of a
// streamed transaction can bring an older description of the relation, after which this one must be restored.
func (st *streaming) rememberRelation(data []byte) {
	st.arrivals++
	c := change{data: bytes.Clone(data), arrival: st.arrivals}
	st.described[c.relation()] = c
}

// wouldNest reports whether a message of this kind breaks the rule that blocks and ordinary transactions follow each
// other, and never nest.
func (s *Session) wouldNest(kind byte) bool {
	inBlock := s.streaming.block != nil
	switch kind {
	case msgStreamStart, msgStreamAbort, msgStreamCommit:
		return inBlock || s.tx.open
	case msgBegin, msgCommit: // walData checks these against the ordinary transaction
		return inBlock
	}
	return false
}

// control applies a Stream Start, Stream Abort or Stream Commit message. It returns an error if the message is too
// short.
func (st *streaming) control(data []byte) error {
	switch kind := data[0]; {
	case kind == msgStreamStart && len(data) >= streamStartLength:
		xid := binary.BigEndian.Uint32(data[1:])
		first := data[1+xidLength] == 1
		st.start(xid, first)
	case kind == msgStreamAbort && len(data) >= streamAbortLength:
		xid := binary.BigEndian.Uint32(data[1:])
		subxact := binary.BigEndian.Uint32(data[1+xidLength:])
		st.abort(xid, subxact)
	case kind == msgStreamCommit && len(data) >= streamCommitLength:
		st.committed(data)
	default:
		return fmt.Errorf("stream message %q: %w", kind, errProtocol)
	}
	return nil
}

// start handles a Stream Start: it makes the transaction xid the one whose block is being read, and adds it to st.open
// at its first block. first means that the server has streamed nothing of it before. Streaming fails if that
// contradicts st.open, or if the transaction is tainted: it has rolled back a subtransaction.
func (st *streaming) start(xid uint32, first bool) {
	t, known := st.open[xid]
	switch {
	case known && first, !known && !first:
		st.fail(xid, "PostgreSQL did not stream it from its beginning, or began twice")
	case known && t.tainted:
		st.fail(xid, reasonTainted)
	case known:
		st.block = t
	default:
		st.block = &streamed{tx: transaction{xid: xid}, subxacts: map[uint32]bool{}, relations: map[uint32]bool{}}
		st.open[xid] = st.block
		st.grow(overhead)
	}
}

// hold keeps a Relation or Insert message of the current block in memory, for the replay at the commit of its
// transaction. It also notes the subtransaction that the message belongs to, which must be verified then.
func (st *streaming) hold(data []byte) {
	t := st.block
	if len(data) < 1+xidLength+4 { // type, xid, OID of the relation
		st.fail(t.tx.xid, "PostgreSQL sent a truncated message")
		return
	}
	st.arrivals++
	c := change{arrival: st.arrivals, xid: binary.BigEndian.Uint32(data[1:])}
	c.data = withoutXID(data) // after the xid is read, which this may overwrite
	if data[0] == msgRelation {
		t.relations[c.relation()] = true
	} else if !t.relations[c.relation()] { // the decoder would skip it
		st.fail(t.tx.xid, "PostgreSQL sent a row without its relation")
		return
	}
	if c.xid != t.tx.xid {
		t.subxacts[c.xid] = true
	}
	t.changes = append(t.changes, c)
	st.grow(c.size())
}

// withoutXID returns a message of a block in the format of protocol 1, in memory that outlasts the next read. A message
// that fits the read buffer still lies in it, and is copied. A larger one has memory of its own, and is changed.
func withoutXID(data []byte) []byte {
	shorter := data[xidLength:] // begins at the last byte of the xid
	if len(data) <= readBuffer {
		shorter = bytes.Clone(shorter)
	}
	shorter[0] = data[0] // the type
	return shorter
}

// grow counts memory for the transaction of the current block. Beyond MaxHeldBytes, streaming fails.
func (st *streaming) grow(size int) {
	st.block.bytes += size
	st.held += size
	if st.held > MaxHeldBytes {
		st.overflow()
	}
}

func (st *streaming) overflow() {
	st.fail(st.block.tx.xid, "open transactions have more than %d MiB of published rows", MaxHeldBytes>>20)
}

const reasonTainted = "it has rolled back to a savepoint, after which PostgreSQL may decode it with an outdated catalog"

// abort discards a transaction, or taints it if only a subtransaction ends. A walsender that finds a subtransaction
// rolled back while it streams it also drops the catalog snapshots that it had queued, and can then skip or misread
// later rows.
//
// The session fails only when a tainted transaction goes on, because a whole rollback also aborts its subtransactions
// first.
func (st *streaming) abort(xid, subxact uint32) {
	switch t := st.open[xid]; {
	case t == nil:
	case subxact == xid:
		st.forget(t)
	default:
		t.tainted = true
	}
}

func (st *streaming) forget(t *streamed) {
	st.held -= t.bytes
	delete(st.open, t.tx.xid)
}

// committed handles a Stream Commit: it moves the transaction from st.open to st.commit, for Next to replay once the
// subtransactions in st.unverified are verified. Streaming fails if the transaction is unknown, or tainted by the
// rollback of a subtransaction.
func (st *streaming) committed(data []byte) {
	xid := binary.BigEndian.Uint32(data[1:])
	fields := data[1+xidLength+1:] // after type, xid and flags: commit LSN, end LSN and commit time, 8 bytes each
	t := st.open[xid]
	if t == nil {
		st.fail(xid, "PostgreSQL committed it without streaming it")
		return
	}
	if t.tainted {
		st.fail(xid, reasonTainted)
		return
	}
	st.forget(t)
	t.tx.commitLSN = lsn(fields)
	t.end = lsn(fields[8:])
	t.tx.commitTime = pgTime(binary.BigEndian.Uint64(fields[16:]))
	st.commit = t
	st.unverified = slices.Sorted(maps.Keys(t.subxacts))
}

// fail discards everything. Nothing of it was confirmed, so the next session gets it again.
func (st *streaming) fail(xid uint32, format string, args ...any) {
	*st = streaming{failed: &StreamingError{XID: xid, Reason: fmt.Sprintf(format, args...)}}
}

// interrupts reports whether Next must not read from the connection. It is false for protocol 1, where st is nil.
func (st *streaming) interrupts() bool { return st != nil && (st.commit != nil || st.failed != nil) }

// holds reports whether any open transaction has a change. Its Stream Commit may then bring events, and is shorter than
// the low-water mark for a transaction, so that mark must not be set.
func (st *streaming) holds() bool { return st != nil && st.held > overhead*len(st.open) }

// replay returns the next message of the streamed transaction that has committed, as protocol 1 would have sent it:
// Begin at the first call, then one held change at each call, and then Commit. It returns an error instead if streaming
// has failed, or while the subtransactions are not verified.
func (s *Session) replay(ev *outbox.Event) (Message, error) {
	st := s.streaming
	t := st.commit
	switch {
	case st.failed != nil:
		return Message{}, st.failed
	case len(st.unverified) > 0:
		return Message{}, ErrUnverified
	case !s.tx.open:
		s.tx = t.tx
		s.keepalives = 0
		s.tx.open = true
		return Message{Kind: Begin}, nil
	case len(t.changes) > 0:
		c := t.takeChange()
		if c.data[0] == msgRelation {
			st.describe(t, c)
		}
		return s.decoded(s.walData(c.data, ev))
	}
	return s.endReplay()
}

// endReplay returns the Commit of a streamed transaction whose changes are all replayed. A Relation message among them
// may be older than one that the server has sent since, and relies on for later rows. So the decoder first gets the
// newest one again.
func (s *Session) endReplay() (Message, error) {
	st := s.streaming
	t := st.commit
	for _, oid := range t.outdated {
		if err := s.decoder.Relation(st.described[oid].data); err != nil {
			return s.decoded(Message{}, err)
		}
	}
	st.commit = nil
	s.tx.open = false
	// Nothing was read during the replay, so that time is no silence of the server.
	s.Resumed()
	return Message{Kind: Commit, EndLSN: t.end}, nil
}

// describe notes a Relation message of a committed transaction. For later transactions the server relies on the one
// that it has sent last, which need not be the one that is replayed last.
func (st *streaming) describe(t *streamed, c change) {
	if oid := c.relation(); c.arrival > st.described[oid].arrival {
		st.described[oid] = c
	} else {
		t.outdated = append(t.outdated, oid)
	}
}

// Unverified returns the subtransactions for which Next returns ErrUnverified. Their xids have no epoch.
func (s *Session) Unverified() []uint32 {
	if s.streaming == nil {
		return nil
	}
	return s.streaming.unverified
}

// Verify answers ErrUnverified. If doubt is nil, none of the subtransactions was rolled back, and Next goes on with
// their transaction. Otherwise Next returns a *StreamingError.
func (s *Session) Verify(doubt error) {
	st := s.streaming
	st.unverified = nil
	if doubt != nil {
		st.fail(st.commit.tx.xid, "%v", doubt)
	}
}
