package servers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/dburl"
	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Time limits for the servers.
const (
	connectTimeout  = 5 * time.Second  // unless the database URL has a connect_timeout
	QuestionTimeout = 20 * time.Second // for all questions of a command to PostgreSQL or NATS, dialling included
)

// Config has the addresses of both servers, and the names that relay uses there.
type Config struct {
	Database    *pgx.ConnConfig // as it was at the start
	DatabaseURL string          // holds secrets
	// DatabaseGiven: the address comes from --database-url or its variables, not from libpq's defaults.
	DatabaseGiven bool
	// BeforeConnect may change the settings of each connection to PostgreSQL, which have one host. May be nil.
	BeforeConnect func(context.Context, *pgx.ConnConfig) error

	Slot     slot.Config
	NATS     stream.ConnConfig
	Stream   string
	Subject  outbox.Template
	Fence    stream.Fence
	Failover bool // a slot is created as a failover slot

	Flags []Flag // on the command line, for commands that relay prints; a placeholder stands for a secret

	keepAlive bool         // see KeptAlive
	log       *slog.Logger // see Logging
}

// Logging returns a configuration that carries a command's log into a function whose exported options have none.
func Logging(s Config, log *slog.Logger) Config {
	s.log = log
	return s
}

// LogOf returns the log that [Logging] has set, or one that discards its lines.
func LogOf(s Config) *slog.Logger {
	if s.log == nil {
		return slog.New(slog.DiscardHandler)
	}
	return s.log
}

// ParseDatabase parses a database URL, and adds the settings that all of relay's connections need. Its errors contain
// no password.
func ParseDatabase(text string) (*pgx.ConnConfig, error) {
	return parseDatabase(text, connectTimeout)
}

// parseDatabase is ParseDatabase with the timeout for a URL that has no connect_timeout.
func parseDatabase(text string, timeout time.Duration) (*pgx.ConnConfig, error) {
	config, err := dburl.Parse(text)
	if err != nil {
		return nil, err
	}
	delete(config.RuntimeParams, "replication")      // each connection decides this itself
	config.RuntimeParams["client_encoding"] = "UTF8" // else a repair would send the text in that of the database
	if config.RuntimeParams["application_name"] == "" {
		config.RuntimeParams["application_name"] = "relay"
	}
	pgtext.SetOnConnect(&config.Config, inUTF8+pgtext.Baseline+catalogOnly)
	// The other modes prepare a statement in one transaction and run it in the next, which a pooler may give another
	// session.
	if mode := config.DefaultQueryExecMode; mode == pgx.QueryExecModeCacheStatement || mode == pgx.QueryExecModeDescribeExec {
		config.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
		config.DescriptionCacheCapacity = max(1, config.DescriptionCacheCapacity)
	}
	if config.ConnectTimeout == 0 || config.ConnectTimeout == 2*time.Minute { // the driver's own default
		config.ConnectTimeout = timeout
	}
	return config, nil
}

// catalogOnly makes PostgreSQL search functions and operators in its own schema only. Otherwise anybody who may create
// a function in another schema of the path could have it called with this role's rights. relay names all tables with
// their schemas.
const catalogOnly = "SET search_path = pg_catalog;"

// inUTF8 repeats the startup parameter, which a proxy may drop.
const inUTF8 = "SET client_encoding = 'UTF8';"

// KeepSearchPath lets a connection of ParseDatabase find tables as its role does.
func KeepSearchPath(config *pgx.ConnConfig) {
	config.AfterConnect = nil
	pgtext.SetOnConnect(&config.Config, inUTF8+pgtext.Baseline)
}

// Explain adds what relay was doing when PostgreSQL failed, unless the error is explained already.
func Explain(doing string, err error) *finding.Error {
	e := *slot.Explain(err)
	if _, explained := errors.AsType[*finding.Error](err); !explained {
		e.Text = doing + ": " + e.Text
	}
	return &e
}

// WithNATS runs do with a connection and closes it.
func (s Config) WithNATS(ctx context.Context, do func(ctx context.Context, nc *nats.Conn) error) error {
	nc, err := stream.DialAPI(ctx, s.NATS)
	if err != nil {
		return err
	}
	defer nc.Close()
	return s.StreamError(do(ctx, nc))
}

// InspectStream reads the state of the stream over a new connection.
func (s Config) InspectStream(ctx context.Context) (state stream.State, err error) {
	err = s.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) error {
		state, err = stream.Inspect(ctx, nc, s.NATS.JSDomain, s.Stream)
		return err
	})
	return state, err
}

// MaxPayload returns the size of the largest message that NATS accepts: the server's limit, or the stream's if the
// stream exists and has a lower one.
func (s Config) MaxPayload(ctx context.Context) (bytes int, err error) {
	err = s.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) error {
		ctx, cancel := context.WithTimeout(ctx, QuestionTimeout)
		defer cancel()
		if err := nc.FlushWithContext(ctx); err != nil { // the limit of an account follows the handshake
			return err
		}
		bytes = int(nc.MaxPayload())
		// Whoever needs the stream reports why it cannot be inspected.
		if state, err := stream.Inspect(ctx, nc, s.NATS.JSDomain, s.Stream); err == nil && state.MaxMsgSize > 0 {
			bytes = min(bytes, int(state.MaxMsgSize))
		}
		return nil
	})
	return bytes, err
}

// ViewStream connects to the stream for many looks.
func (s Config) ViewStream(ctx context.Context) (*stream.Viewer, error) {
	nc, err := stream.DialAPI(ctx, s.NATS)
	if err != nil {
		return nil, err
	}
	return stream.NewViewer(nc, s.NATS.JSDomain, s.Stream), nil
}

// CreateStream makes the stream; see [stream.Create]. newest is the newest message of a stream that exists already, nil
// if there is none.
func (s Config) CreateStream(
	ctx context.Context, opts stream.Options,
) (created bool, state stream.State, newest *stream.Message, diff []string, err error) {
	err = s.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) error {
		created, state, diff, err = stream.Create(ctx, nc, s.NATS.JSDomain, opts)
		if err == nil && !created {
			state, newest, err = stream.InspectNewest(ctx, nc, s.NATS.JSDomain, opts.Name)
		}
		return err
	})
	return created, state, newest, diff, err
}

// StreamError adds the servers, the stream and the fix to an error.
func (s Config) StreamError(err error) error {
	switch {
	case errors.Is(err, stream.ErrStreamMissing):
		return &finding.Error{
			Code: finding.StreamMissing, Err: err, Text: fmt.Sprintf("stream %s does not exist on %s", s.Stream, s.NATS.Servers()),
			Fix: human.Commented("relay setup", human.LostStream),
		}
	case errors.Is(err, stream.ErrNoJetStream):
		return &finding.Error{
			Code: finding.JetStreamOff, Err: err, Fix: finding.Fix(err),
			Text: "NATS at " + s.NATS.Servers() + " has no JetStream for this account and domain",
		}
	}
	return err
}
