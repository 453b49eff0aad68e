package checkup

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// inspection is what status and doctor both know of the two servers. It keeps a connection to each, for the questions
// that only one of the commands has. It is owned by one goroutine, which must close it.
type inspection struct {
	servers.Config
	guessed Guessed // zero if PostgreSQL has answered

	seen     servers.Observation // the catalog, completed with the stream's facts if NATS has answered
	state    *slot.State         // points into seen; nil if the inspection of PostgreSQL has failed
	audit    *diagnosis.Summary  // as stored; nil if there is none
	repair   finding.List        // why the automatic repair fails
	stateErr error               // why PostgreSQL could not be asked; status also puts a later question's error here
	conn     *pgx.Conn           // opened by the first question, and again by the next one if it has broken

	nc         *nats.Conn // nil after dialErr
	dialErr    error
	maxPayload int64           // of the server
	stream     *stream.State   // nil after dialErr or streamErr
	newest     *stream.Message // on relay's subjects; nil if there is none, or it cannot be read
	streamErr  error
	natsTook   time.Duration // how long the inspection of the stream took; see forNATS
}

// inspectServers asks both servers at the same time, so that a silent one does not delay the other's answer. Failures
// are part of the result.
func inspectServers(ctx context.Context, c servers.Config, guessed Guessed) *inspection {
	s := &inspection{Config: c, guessed: guessed}
	var both sync.WaitGroup
	both.Go(func() { s.inspectStream(ctx) })
	s.stateErr = s.ask(ctx, s.inspectSlot)
	both.Wait()
	if s.stateErr == nil {
		s.trustDefaults(ctx)
	}
	if s.state != nil && s.stream != nil {
		s.seen = servers.WithStream(*s.state, c.Slot, *s.stream, s.newest) // s.state points into s.seen, and follows
	}
	return s
}

// trustDefaults is for a PostgreSQL that answers, although the set-up could not be read. No outage then fails the
// report, and it must not pass with a stream that nobody has looked at. So the default names count.
func (s *inspection) trustDefaults(ctx context.Context) {
	s.guessed = Guessed{}
	if errors.Is(s.streamErr, errStreamGuessed) {
		s.nc.Close()
		s.inspectStream(ctx)
	}
}

// inspectSlot reads the catalog, the audit's stored summary and why the automatic repair has failed, and sets seen,
// state, audit and repair. state stays nil unless all three were read.
func (s *inspection) inspectSlot(ctx context.Context, conn *pgx.Conn) error {
	state, err := slot.Inspect(ctx, conn, s.Slot)
	if err != nil {
		return servers.Explain("cannot ask PostgreSQL", err)
	}
	if s.audit, err = reconcile.LoadSummary(ctx, conn, s.Slot.Slot); err != nil {
		return servers.Explain("cannot read the result of the audit", err)
	}
	if s.repair, err = reconcile.CheckFailedRepair(ctx, conn, s.Slot, state); err != nil {
		return servers.Explain("cannot read the result of the last repair", err)
	}
	s.seen = servers.WithoutStream(state) // until NATS has answered, too
	s.state = &s.seen.State
	return nil
}

// inspectStream connects to NATS, and reads the stream's state, the newest message on relay's subjects and the server's
// max_payload. Failures go to dialErr and streamErr. It runs beside inspectSlot, which writes other fields.
func (s *inspection) inspectStream(ctx context.Context) {
	defer func(began time.Time) { s.natsTook = time.Since(began) }(time.Now())
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	s.nc, s.dialErr = stream.DialAPI(ctx, s.NATS)
	if s.dialErr != nil {
		return
	}
	if s.guessed.Stream {
		s.streamErr = errStreamGuessed
		return
	}
	state, newest, err := stream.InspectNewest(ctx, s.nc, s.NATS.JSDomain, s.Stream)
	s.streamErr = err
	if err == nil {
		s.stream = &state
		s.newest = state.NewestUnder(ctx, s.nc, s.NATS.JSDomain, s.Subject.String(), newest)
	}
	s.maxPayload = s.nc.MaxPayload() // read last: an account's own limit arrives only after the handshake
}

// forNATS limits further questions to what the inspection has left of the time for NATS, so that a silent server is
// waited for once. A server that only lacks a leader for the stream still gets a moment for its other answers.
func (s *inspection) forNATS(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, max(servers.QuestionTimeout-s.natsTook, 2*time.Second))
}

// ask runs a question to PostgreSQL under a time limit of its own.
func (s *inspection) ask(ctx context.Context, question func(context.Context, *pgx.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	return s.askUntimed(ctx, question)
}

// askUntimed runs a question on the connection to PostgreSQL, and first connects if there is none or it has broken.
// Unlike ask, it sets no time limit: the question must set its own.
func (s *inspection) askUntimed(ctx context.Context, question func(context.Context, *pgx.Conn) error) error {
	if !s.connected() {
		s.hangUp(ctx)
		conn, err := s.Connect(ctx)
		if err != nil {
			return s.ConnectError(err)
		}
		s.conn = conn
	}
	return question(ctx, s.conn)
}

// connected reports whether the connection still works. A question that has run out of time closes it, and so can the
// server's idle_session_timeout while NATS is silent.
func (s *inspection) connected() bool {
	return s.conn != nil && !s.conn.IsClosed() && s.conn.PgConn().CheckConn() == nil //nolint:staticcheck // Ping costs a round trip
}

func (s *inspection) hangUp(ctx context.Context) {
	if s.conn != nil {
		servers.HangUp(ctx, s.conn)
		s.conn = nil
	}
}

func (s *inspection) close(ctx context.Context) {
	s.hangUp(ctx)
	if s.nc != nil {
		s.nc.Close()
	}
}
