package checkup

import (
	"context"
	"crypto/tls"
	"errors"
	"time"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// NATS has the answers of NATS for doctor.
type NATS struct {
	Servers    string // their addresses, without secrets
	StreamName string
	Template   string // of the subjects
	Fence      stream.Fence
	Domain     string
	Inboxes    string // filter of the subjects for replies
	Restore    string // the commands that recreate a lost stream; "" if its settings are not known
	Guessed    Guessed

	ConfirmDelay time.Duration // of the last leader

	ConnectErr    error                // nothing else is known then
	TLS           *tls.ConnectionState // of the connection; nil: it is not encrypted
	Address       string               // of the server, as the connection sees it
	ServerVersion string
	MaxPayload    int64 // bytes of headers and payload

	Account    *stream.Account
	AccountErr error
	Stream     *stream.State
	StreamErr  error
	User       *stream.User // nil if the server did not answer
	UserErr    error
	Tail       *Tail // nil if it was not read
	TailErr    error
}

// Tail tells who wrote the last messages of the stream.
type Tail struct {
	Read              int    // messages
	Foreign           int    // messages that no relay of this slot wrote
	LastForeignSeq    uint64 // sequence of the last foreign one
	LastForeignOrigin string // the origin in that message, "" if it has none

	others []stream.Message // the foreign ones, the oldest first
}

// errOtherDatabasesStream is why doctor does not judge a stream: its findings and fixes would be about another service.
var errOtherDatabasesStream = errors.New("its newest event is from the slot of another database")

// tailMessages is the largest number of messages to read back, with one request each.
const tailMessages = 20

// examineNATS gathers the answers of NATS for doctor: the connection, the user's permissions, the account, and who
// wrote the stream's last messages. It publishes no event and makes no consumer. Failures are part of the result.
// origin identifies this slot's messages; without its system identifier, the last messages are not read.
func (s *inspection) examineNATS(ctx context.Context, origin outbox.Origin) NATS {
	n := NATS{
		Servers: s.NATS.Servers(), StreamName: s.Stream, Template: s.Subject.String(), Fence: s.Fence,
		Domain: s.NATS.JSDomain, Inboxes: s.NATS.Answers(), Guessed: s.guessed,
		ConnectErr: s.dialErr, MaxPayload: s.maxPayload, Stream: s.stream, StreamErr: s.streamErr,
	}
	if s.dialErr != nil {
		return n
	}
	ctx, cancel := s.forNATS(ctx)
	defer cancel()
	n.ServerVersion = s.nc.ConnectedServerVersion()
	n.Address = s.nc.ConnectedAddr()
	if state, err := s.nc.TLSConnectionState(); err == nil {
		n.TLS = &state
	}
	n.User, n.UserErr = stream.AskUser(ctx, s.nc)
	if errors.Is(n.UserErr, stream.ErrNoPermission) {
		// No question would be answered, so this is the reason for each answer that is missing.
		n.Stream = nil
		n.StreamErr = n.UserErr
		n.AccountErr = n.UserErr
		return n
	}
	n.Account, n.AccountErr = stream.AskAccount(ctx, s.nc, n.Domain)
	if slotIsElsewhere(s.state) && s.state.Streamed {
		n.Stream = nil
		n.StreamErr = errOtherDatabasesStream
	}
	if n.Stream != nil && origin.System != "" {
		reader := &stream.Reader{Conn: s.nc, Domain: n.Domain, Stream: *n.Stream, Subjects: n.tailSubjects()}
		n.Tail, n.TailErr = readTail(ctx, reader, origin)
	}
	return n
}

// tailSubjects returns the filter for the messages whose writers matter. Under a subject fence the stream is shared,
// and those are only the ones on relay's own subjects.
func (e NATS) tailSubjects() string {
	own, err := stream.Pattern(e.Template)
	if err == nil && e.Stream.Fence(e.Fence, e.Template) == stream.FenceSubject {
		return own
	}
	return ">"
}

// readTail reads the messages on r's subjects among the stream's last tailMessages sequences. It counts them, and
// collects the foreign ones, which are those of another origin. It reads one by one, because doctor changes nothing,
// and so creates no consumer.
func readTail(ctx context.Context, r *stream.Reader, origin outbox.Origin) (*Tail, error) {
	t := &Tail{}
	first := uint64(1)
	if r.Stream.LastSeq > tailMessages {
		first = r.Stream.LastSeq - tailMessages + 1
	}
	for seq := first; seq <= r.Stream.LastSeq; {
		m, err := r.Next(ctx, seq)
		if errors.Is(err, stream.ErrNoMessage) {
			break
		}
		if err != nil {
			return nil, err
		}
		seq = m.Sequence + 1
		t.Read++
		if !m.From(origin) {
			t.addForeign(m)
		}
	}
	return t, nil
}

// addForeign records a foreign message, which is newer than those before.
func (t *Tail) addForeign(m stream.Message) {
	t.Foreign++
	t.others = append(t.others, m)
	t.LastForeignSeq = m.Sequence
	t.LastForeignOrigin = ""
	if m.FromRelay() {
		t.LastForeignOrigin = m.Origin.String()
	}
}
