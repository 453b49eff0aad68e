package replication

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/outbox"
)

// DefaultTimeout is the session timeout if a Config has none.
const DefaultTimeout = 10 * time.Second

// MinTimeout is the shortest session timeout. Three status updates go out in a session timeout.
const MinTimeout = time.Second

// Config configures a session.
type Config struct {
	Slot        string // the caller has checked it for [a-z0-9_]{1,63}: the replication grammar takes it without quotes
	Publication string
	// Timeout becomes the session's wal_sender_timeout, so the server frees the slot of a dead relay in that time.
	// 0: DefaultTimeout.
	Timeout time.Duration
	// Patience bounds the silence of the server, which may be dead, or busy with a large transaction of other tables.
	// 0: Timeout.
	Patience time.Duration
	// Copy makes the session read a temporary copy of the slot, which leaves the slot and its statistics as they are.
	// It reads the slot itself if the server refuses, as it does when max_replication_slots is reached.
	Copy bool
	// Streaming asks the server to send large transactions while they are in progress (protocol 2), so that it need not
	// buffer them. Next still returns only committed ones, in commit order; see ErrUnverified and StreamingError.
	Streaming bool
}

// Session is one replication connection. It is owned by one goroutine; only Wake is safe from others.
type Session struct {
	cfg     Config
	conn    *pgconn.PgConn
	net     net.Conn
	front   *pgproto3.Frontend // writes; once the stream runs, frames reads
	frames  frames
	records *records // nil without TLS
	decoder *outbox.Decoder
	timeout time.Duration
	silence time.Duration // how long the server may be silent
	system  string
	pid     uint32

	woken       atomic.Bool // Wake was called, and Next has not yet returned for it
	deadline    time.Time   // the connection's read deadline; zero if Wake may have moved it
	lastRead    time.Time   // when something was last received, or reading began again
	arrivalMark int         // a mark of the bytes that had arrived at the last checkSilence, which looks for more
	status      status
	stopping    stopDetector
	tx          transaction
	streaming   *streaming // nil for protocol 1
	held        []byte     // the Insert message for which Next returned ErrUnresolved; valid until frames reads on
	lowWater    lowWater
	keepalives  int  // in a row, since the last Begin, request for an answer or timeout: see setLowWater
	backlog     bool // the last rows were late or uncommitted, so the next ones may wait: see setLowWater
	broken      bool // the connection failed, or the server ended the stream
}

// transaction is the state of the transaction that is being read.
type transaction struct {
	open       bool
	xid        uint32
	commitLSN  pglogrepl.LSN
	commitTime time.Time
	events     uint32 // so far, and so the index of the next one
}

// readBuffer is much larger than one write of a walsender, so that a system call reads many messages.
const readBuffer = 256 << 10

// Open connects, takes the slot, and starts to stream from its confirmed LSN. base is the configuration of an ordinary
// connection to the same database. The error is one of the connection (*pgconn.ConnectError, *pgconn.PgError).
func Open(ctx context.Context, base *pgconn.Config, cfg Config, decoder *outbox.Decoder) (*Session, error) {
	s, err := Connect(ctx, base, cfg, decoder)
	if err != nil {
		return nil, err
	}
	if err := s.Start(ctx); err != nil {
		return nil, err
	}
	return s, nil
}

// Connect opens a replication connection and identifies the server, but does not take the slot: [Session.Start] does.
// [Open] does both; the two steps are for a caller that watches the walsender during the second.
func Connect(ctx context.Context, base *pgconn.Config, cfg Config, decoder *outbox.Decoder) (*Session, error) {
	s := &Session{cfg: cfg, decoder: decoder, timeout: cmp.Or(cfg.Timeout, DefaultTimeout)}
	s.silence = cmp.Or(cfg.Patience, s.timeout)
	pg := walsenderConfig(base, s.timeout)
	// The driver reads the login and the first commands, and frames reads the stream, both from one buffer. The driver
	// gets one byte at a time, so that it takes none of the stream's.
	pg.BuildFrontend = func(r io.Reader, w io.Writer) *pgproto3.Frontend {
		s.frames = frames{Reader: bufio.NewReaderSize(r, readBuffer), decoder: decoder}
		return pgproto3.NewFrontend(byteReader{s.frames.Reader}, w)
	}
	s.readRecords(pg)
	conn, err := pgconn.ConnectConfig(ctx, pg)
	if err != nil {
		return nil, fmt.Errorf("connect for replication: %w", err)
	}
	s.conn = conn
	s.net = conn.Conn()
	s.front = conn.Frontend()
	if s.records != nil {
		s.lowWater.init(s.records.Conn)
	} else {
		s.lowWater.init(s.net)
	}
	if err := s.identify(ctx); err != nil {
		_ = conn.Close(context.WithoutCancel(ctx)) // the first error is the cause
		return nil, fmt.Errorf("identify system: %w", err)
	}
	return s, nil
}

// walsenderConfig returns a copy of base for a replication connection, with timeout as its wal_sender_timeout.
func walsenderConfig(base *pgconn.Config, timeout time.Duration) *pgconn.Config {
	pg := base.Copy()
	pg.RuntimeParams["replication"] = "database"
	pg.RuntimeParams["client_encoding"] = "UTF8"
	// The text formats and the timeout are set again after the login, because some proxies drop startup parameters.
	pgtext.Startup(pg.RuntimeParams)
	pg.RuntimeParams["wal_sender_timeout"] = strconv.FormatInt(timeout.Milliseconds(), 10)
	pgtext.SetOnConnect(pg, pgtext.Baseline+pgtext.LongTransactions)
	pgtext.SetOnConnect(pg, pgtext.Set()+pgtext.SetTimeout("wal_sender_timeout", timeout))
	return pg
}

// identify asks for the cluster's system identifier and the walsender's process id.
func (s *Session) identify(ctx context.Context) error {
	system, err := pglogrepl.IdentifySystem(ctx, s.conn)
	if err != nil {
		return err
	}
	s.system = system.SystemID
	s.pid, err = pgtext.BackendPID(ctx, s.conn)
	return err
}

// Start takes the slot and starts to stream, on a session from [Connect]. It can take minutes, because a walsender
// first deletes the slot's spill files. After an error the session is closed.
func (s *Session) Start(ctx context.Context) error {
	if err := s.start(ctx, s.cfg); err != nil {
		_ = s.conn.Close(context.WithoutCancel(ctx)) // the first error is the cause
		return err
	}
	now := time.Now()
	s.lastRead = now
	s.status.sentAt = now
	return nil
}

// start sends START_REPLICATION for the slot, or with cfg.Copy for a temporary copy of it.
func (s *Session) start(ctx context.Context, cfg Config) (err error) {
	if cfg.Copy {
		if cfg.Slot, err = s.copySlot(ctx, cfg.Slot); err != nil {
			return err
		}
	}
	options := []string{"proto_version '1'"}
	if cfg.Streaming {
		options = []string{"proto_version '2'", "streaming 'on'"}
		s.streaming = newStreaming()
	}
	// 0/0 means the slot's own confirmed LSN. A position of ours could only skip something.
	err = pglogrepl.StartReplication(ctx, s.conn, cfg.Slot, 0, pglogrepl.StartReplicationOptions{
		Mode:       pglogrepl.LogicalReplication,
		PluginArgs: append(options, "publication_names "+quoteNames(cfg.Publication)),
	})
	if err != nil {
		return fmt.Errorf("start replication on slot %q: %w", cfg.Slot, err)
	}
	return nil
}

// quoteNames quotes a publication name twice: pgoutput parses the option's value as a list of identifiers.
func quoteNames(name string) string {
	return "'" + strings.ReplaceAll(pgx.Identifier{name}.Sanitize(), "'", "''") + "'"
}

// System returns the cluster's system identifier.
func (s *Session) System() string { return s.system }

// PID returns the process id of the session's walsender, as the server has it.
func (s *Session) PID() uint32 { return s.pid }

// Transaction returns the commit LSN of the open transaction, 0 if there is none.
func (s *Session) Transaction() pglogrepl.LSN {
	if !s.tx.open {
		return 0
	}
	return s.tx.commitLSN
}

// Buffered reports whether bytes have arrived that Next has not read.
func (s *Session) Buffered() bool {
	return s.held != nil || s.streaming.interrupts() || s.frames.Buffered()+s.records.buffered() > 0
}

// Wake ends the current call of Next, or else the next one. Any goroutine may call it until Close has returned.
func (s *Session) Wake() {
	// Next sets its deadline first and then looks at the flag. Wake does it the other way round, so one of the two ends
	// the read.
	s.woken.Store(true)
	_ = s.net.SetReadDeadline(time.Unix(1, 0)) // a closed connection ends the read anyway
}

// Kind is the kind of a Message.
type Kind uint8

// The kinds of messages. None means that the read was woken or its deadline passed.
const (
	None Kind = iota
	Begin
	Event
	Commit
	Keepalive
	Other // not needed: another table's row, a type, a logical message
)

// Message is one message of the stream.
type Message struct {
	Kind   Kind
	EndLSN pglogrepl.LSN // Commit: the end of the commit record
	WALEnd pglogrepl.LSN // Keepalive: the server has sent everything for us up to there
}

// Next returns the next message, and decodes an event into ev. It waits until the deadline at most, or until Wake is
// called, and the kind is None if no message has come. A committed transaction that was streamed is replayed from
// memory before anything more is read.
//
// The session survives four errors: a *outbox.TableError, for a row of the outbox table that cannot be decoded;
// outbox.ErrUnresolved, after which the next call decodes the same row again; ErrUnverified; and a *StreamingError.
// Every other error ends it.
func (s *Session) Next(deadline time.Time, ev *outbox.Event) (Message, error) {
	if row := s.held; row != nil { // the last call returned outbox.ErrUnresolved for it
		s.held = nil
		return s.decoded(s.insert(row, ev))
	}
	if s.streaming.interrupts() { // a streamed transaction has committed, or streaming has failed
		return s.replay(ev)
	}
	s.setDeadline(s.setLowWater(deadline))
	if s.woken.Load() { // after setDeadline, which may have overwritten the deadline that Wake has set
		s.woken.Store(false)
		s.deadline = time.Time{}
		return Message{}, s.checkSilence()
	}
	kind, body, err := s.frames.next()
	if errors.Is(err, errNoRoom) { // a streamed row exceeds MaxHeldBytes
		s.streaming.overflow()
		return s.replay(ev) // returns the *StreamingError
	}
	if err != nil {
		return Message{}, s.readFailed(err)
	}
	return s.decoded(s.dispatch(kind, body, ev))
}

// readFailed handles the error of a read. A timeout is no error, unless the server has been silent for too long. Any
// other error breaks the session.
func (s *Session) readFailed(err error) error {
	if !timedOut(err) {
		s.broken = true
		return fmt.Errorf("receive: %w", err)
	}
	s.deadline = time.Time{} // Wake may have moved it
	// Remove the reasons for a low-water mark, so that any byte ends the next read.
	s.keepalives = 0
	s.backlog = false
	return s.checkSilence()
}

// decoded passes on the result of decoding a message. An error breaks the session, unless it is about a row's table:
// the table is unfit, or it is unresolved and the row is held for the next call of Next.
func (s *Session) decoded(m Message, err error) (Message, error) {
	if err != nil {
		_, unfit := errors.AsType[*outbox.TableError](err)
		s.broken = !unfit && s.held == nil
	}
	return m, err
}

// setDeadline moves the read deadline only if it is off by more than a millisecond: for most reads it is near enough.
func (s *Session) setDeadline(want time.Time) {
	const drift = time.Millisecond
	if d := want.Sub(s.deadline); d > drift || d < -drift {
		s.deadline = want
		_ = s.net.SetReadDeadline(want) // a closed connection fails the read
	}
}

// Resumed tells the session that reading begins again after a pause. The server was not silent in that time: nobody
// read.
func (s *Session) Resumed() { s.lastRead = time.Now() }

// Heard returns when the server last sent something, or reading began again.
func (s *Session) Heard() time.Time { return s.lastRead }

// checkSilence is called after a read that has ended without a message. It ends the session if the server has sent
// nothing for too long. A part of a message counts as well, because a large row can take long to arrive.
func (s *Session) checkSilence() error {
	s.notePartialMessage()
	if silent := time.Since(s.lastRead); silent > s.silence {
		s.broken = true
		return fmt.Errorf("%w (%s)", ErrSilent, silent.Round(time.Millisecond))
	}
	return nil
}

// notePartialMessage sets s.lastRead if more of an incomplete message has arrived since the last call.
func (s *Session) notePartialMessage() {
	mark := s.frames.progress() + s.records.buffered() // changes when bytes arrive
	if mark == s.arrivalMark {
		return
	}
	s.arrivalMark = mark
	if incomplete := s.Buffered() || s.frames.row != nil; incomplete {
		s.lastRead = time.Now()
	}
}

// dispatch takes one message of PostgreSQL's wire protocol. The replication stream arrives in CopyData messages.
func (s *Session) dispatch(kind byte, body []byte, ev *outbox.Event) (Message, error) {
	switch kind {
	case wireCopyData:
		return s.copyData(body, ev)
	case wireError:
		return Message{}, errorResponse(body)
	case wireCopyDone, wireCommandComplete:
		return Message{}, fmt.Errorf("the server ended the stream: %w", ErrServerStopping)
	}
	return Message{Kind: Other}, nil // notices and parameter changes
}

// Close ends the stream gracefully, so that the server has read the last confirmation, and closes the connection. ctx
// bounds both.
func (s *Session) Close(ctx context.Context) error {
	s.lowWater.set(1) // any byte of the last responses must end a read
	if s.broken {
		return s.conn.Close(ctx)
	}
	// The end of ctx interrupts finish by a deadline in the past. Clear the old deadlines before that can happen.
	if err := s.net.SetDeadline(time.Time{}); err != nil {
		return errors.Join(fmt.Errorf("end the stream: %w", err), s.conn.Close(ctx))
	}
	stop := context.AfterFunc(ctx, func() { _ = s.net.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	err := s.finish(ctx)
	return errors.Join(err, s.conn.Close(ctx))
}

// finish tells the server that the stream ends, and discards what arrives until the server is ready for a command.
func (s *Session) finish(ctx context.Context) error {
	s.front.Send(&pgproto3.CopyDone{})
	if err := s.front.Flush(); err != nil {
		return fmt.Errorf("end the stream: %w", err)
	}
	s.frames.skipLargeRows() // the server has sent messages before it saw the end
	for {
		kind, body, err := s.frames.next()
		if errors.Is(err, errNoRoom) {
			continue
		}
		if s.clearWake(ctx, err) {
			continue
		}
		if err != nil {
			return fmt.Errorf("end the stream: %w", err)
		}
		switch kind {
		case wireReadyForQuery:
			return nil
		case wireError:
			return fmt.Errorf("end the stream: %w", errorResponse(body))
		}
	}
}

// clearWake reports whether a read has failed only because of Wake, and can be repeated. After a timeout, which comes
// from Wake or from the end of ctx, it clears the read deadline.
func (s *Session) clearWake(ctx context.Context, readErr error) bool {
	if !timedOut(readErr) {
		return false
	}
	// Clear the deadline before looking at ctx: ctx ends before it sets its deadline, so a deadline of ctx cannot be
	// cleared unnoticed.
	if err := s.net.SetReadDeadline(time.Time{}); err != nil {
		return false
	}
	return ctx.Err() == nil
}

func timedOut(err error) bool {
	timeout, ok := errors.AsType[net.Error](err)
	return ok && timeout.Timeout()
}
