package inbox

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxdb"
)

// Service describes a consumer for [Serve].
type Service struct {
	// Name is that of the JetStream consumer, and the key of the service's records in the inbox's tables. A service that
	// is renamed keeps its Name: under a new one it would apply the stream's events again, or with DeliverNewPolicy skip
	// those that wait.
	Name string

	// Handlers has the subjects to consume, each with its handler. It replaces Subjects and Handle.
	Handlers Handlers

	// Subjects are the events for Handle or Config.HandleBatch, with wildcards if need be; none: the whole stream. If
	// they have a partition as a token, as in "outbox.{partition:16}.order.placed", all replicas work at the same time;
	// see [CreatePartitions].
	Subjects []string

	DatabaseURL string // of the consumer's database, in the syntax of pgx, with one host or several
	NATSURL     string // several are separated by commas

	// Handle gives an event its effect; see Config.Handle. It gets every event of the JetStream consumer, also those of
	// a subject that another version of the service has added, so it must check Message.Subject.
	Handle func(ctx context.Context, tx pgx.Tx, m Message) error

	Stream string // "": OUTBOX
	Domain string // the JetStream domain of the stream, if the server has another one

	// PruneOlderThan is the OlderThan of a [Prune] that runs at the start and about once a day. 0: nothing is pruned.
	// Each prune first waits until the service has acked the messages that the stream has at that moment.
	// If it is too low for the stream's max age, Serve returns ErrTooYoung instead of creating the JetStream consumer.
	// With one that exists, Serve consumes, prunes nothing, and warns.
	PruneOlderThan time.Duration

	// Config has the other options of [Run], such as HandleBatch, Hold and Log. Its DB can replace DatabaseURL; that
	// pool stays the caller's. Serve sets Name, Consumer, Partitions and Stream.
	Config Config

	// These apply after the settings of Serve, and can override them.
	NATSOptions       []nats.Option                   // for credentials and TLS
	ConfigurePool     func(*pgxpool.Config)           // for what DatabaseURL cannot express
	ConfigureConsumer func(*jetstream.ConsumerConfig) // changes a [ConsumerConfig] before the consumer is created
}

// Serve connects to PostgreSQL and NATS, and calls [Run] until ctx ends. Then it closes both connections and returns
// nil.
//
// It waits for servers that are down, reconnects for ever, and uses the host of DatabaseURL that accepts writes. It
// creates the inbox's tables if some are missing and its role may, and the JetStream consumer if that is missing. It
// warns if PUBLIC or the roles of a Data API can reach those tables. If the application has a table processed_events of
// its own in which the inbox cannot work, Serve returns ErrTables and changes nothing; see docs/from-a-consumer.md.
//
// On an existing consumer it only adds subjects and updates the number of partitions, and logs other differences: during
// a rollout, an old replica that narrowed the filter would make the new ones skip events. So a subject that you have
// removed from the service is still delivered, until you edit the consumer; see [Handlers].
//
// A service starts without history if ConfigureConsumer sets DeliverNewPolicy. That means the moment at which this Name
// first asked for it, which Serve records in inbox_consumers: a JetStream consumer that is created again begins there,
// and skips no backlog. If the stream is lost, the events from before that moment that a repair sends to the new stream
// are recorded in inbox_discarded, and are not handled.
//
// Serve returns an error if credentials are refused, settings are wrong, the stream does not exist or can have none of
// the keys of Handlers, or Run returns one. nats.go gives a reconnection up after two refusals, which the outage of an
// auth callout can cause; nats.IgnoreAuthErrorAbort in NATSOptions prevents that.
//
// Each new connection to DatabaseURL rereads its passfile and its CA. If PostgreSQL later refuses every login for a
// minute, Serve returns, so that a replica with the new password takes over; with Config.DB it keeps waiting.
func Serve(ctx context.Context, s Service) error {
	serving, fail := context.WithCancelCause(ctx)
	fail(s.serve(serving, fail)) // the first error counts
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("serve consumer %q: %w", s.Name, context.Cause(serving))
}

// serve does the work of Serve: it checks the configuration, opens the database and ensures its tables, connects to
// NATS, ensures the JetStream consumers, and runs the service. Each step waits for a server that is down. It returns
// nil only when ctx has ended. fail ends ctx with an error, which the pool does if its logins are refused for good.
func (s Service) serve(ctx context.Context, fail func(error)) error {
	cfg, err := s.runConfig()
	if err != nil {
		return err
	}
	wanted, partitioned, err := s.consumerConfigs()
	if err != nil {
		return err
	}
	log := cfg.withDefaults().Log
	warnIfUnitless(log, "PruneOlderThan", s.PruneOlderThan)
	warnOfPartialWildcards(s.subjects(), log)
	if cfg.DB == nil {
		pool, err := s.openPool(ctx, fail)
		if err != nil {
			return err
		}
		defer pool.Close()
		cfg.DB = pool
	}
	db, err := prepareDatabase(ctx, cfg.DB, s.Name, log)
	if err != nil {
		return err
	}
	var natsErrors repeats // a missing permission causes one for each ack
	defer natsErrors.flush()
	var nc *nats.Conn
	err = untilUp(ctx, log, "NATS", brokerDown, func() (err error) {
		nc, err = s.connect(ctx, log, natsErrors.of(log, ""))
		return err
	})
	if err != nil {
		return err
	}
	defer nc.Close()
	return untilUp(ctx, log, "JetStream", brokerDown, func() error {
		return s.runOnStream(ctx, nc, cfg, db, wanted, partitioned, log)
	})
}

// preparedDatabase is a database that has the inbox's tables. It belongs to one goroutine.
type preparedDatabase struct {
	own       DB        // for Serve's own work: it keeps the search_path and role, which a handler may change later
	missingAt time.Time // when Serve began to create processed_events; zero if the table was there
}

// prepareDatabase ensures the inbox's tables, waiting for a server that is down, and warns if other roles can reach
// them.
func prepareDatabase(ctx context.Context, db DB, name string, log *slog.Logger) (*preparedDatabase, error) {
	prepared := &preparedDatabase{}
	err := untilUp(ctx, log, "PostgreSQL", inboxdb.Down, func() error {
		began := time.Now()
		createdFirstTable, err := ensureTables(ctx, db, name, log)
		if err != nil {
			return err
		}
		if createdFirstTable {
			prepared.missingAt = began
		}
		prepared.own, err = inboxdb.Restoring(ctx, db)
		return err
	})
	if err != nil {
		return nil, err
	}
	warnIfExposed(ctx, db, log)
	return prepared, nil
}

// runOnStream opens the stream, ensures the wanted JetStream consumers, and runs the service on them.
func (s Service) runOnStream(
	ctx context.Context, nc *nats.Conn, cfg Config, db *preparedDatabase, wanted []jetstream.ConsumerConfig,
	partitioned bool, log *slog.Logger,
) error {
	stream, err := s.openStream(ctx, nc, log)
	if err != nil {
		return withRefusal(nc, err)
	}
	if err := s.checkCreation(ctx, stream, wanted); err != nil {
		return withRefusal(nc, err)
	}
	start, err := s.decideStart(ctx, cfg.DB, stream.CachedInfo(), wanted[0].DeliverPolicy, log)
	if err != nil {
		return err
	}
	consumers, err := ensureConsumers(ctx, db.own, stream, wanted, start, log)
	if err != nil {
		return withRefusal(nc, err)
	}
	db.reportDroppedTables(consumers, log)

	fromServe := &served{
		headersOnly: wanted[0].HeadersOnly, historyEnd: start.historyEnd(stream.CachedInfo()), filters: filtersByName(wanted),
		retries: retryScope{stream: s.streamName(), subjects: s.Handlers.expression()},
	}
	cfg = s.withHandler(cfg, log)
	cfg.Stream = stream
	if partitioned {
		cfg.Partitions = consumers
	} else {
		cfg.Consumer = consumers[0]
	}
	prune := PruneConfig{DB: db.own, Name: s.Name, Stream: stream, Consumer: consumers[0], OlderThan: s.PruneOlderThan}
	return withRefusal(nc, runAndPrune(ctx, cfg, fromServe, prune, log))
}

// runConfig returns the configuration of Run, without the connections and Handlers.
func (s Service) runConfig() (Config, error) {
	cfg := s.Config
	if s.Handle != nil {
		cfg.Handle = s.Handle
	}
	hasHandle := cfg.Handle != nil || cfg.HandleBatch != nil
	hasHandlers := len(s.Handlers) > 0
	switch {
	case s.Name == "":
		return cfg, configError("want a Name")
	case s.NATSURL == "":
		return cfg, configError("want a NATSURL")
	case (s.DatabaseURL == "") == (cfg.DB == nil):
		return cfg, configError("want either a DatabaseURL or Config.DB")
	case !hasHandle && !hasHandlers:
		return cfg, configError("want Handlers, Handle or Config.HandleBatch")
	case hasHandlers && (hasHandle || len(s.Subjects) > 0):
		return cfg, configError("Handlers replaces Subjects, Handle and HandleBatch: leave those empty")
	case s.Handle != nil && s.Config.Handle != nil:
		return cfg, configError("want either Handle or Config.Handle")
	case cfg.Name != "", cfg.Consumer != nil, cfg.Partitions != nil, cfg.Stream != nil:
		return cfg, configError("leave Name, Consumer, Partitions and Stream of Config to Serve, or call Run")
	}
	cfg.Name = s.Name
	if err := s.Handlers.validate(); err != nil {
		return cfg, err
	}
	return cfg, cfg.validateOptions()
}

// withHandler completes the handler of cfg.
func (s Service) withHandler(cfg Config, log *slog.Logger) Config {
	if len(s.Handlers) == 0 {
		return warnOfOtherSubjects(cfg, s.Subjects, log)
	}
	cfg.Handle = s.Handlers.router()
	return cfg
}

// subjects returns a copy of Subjects, or the keys of Handlers.
func (s Service) subjects() []string { return slices.Concat(s.Subjects, s.Handlers.subjects()) }

func (s Service) streamName() string { return cmp.Or(s.Stream, "OUTBOX") }

// untilUp calls try until it returns anything but the error of a server that is down.
func untilUp(ctx context.Context, log *slog.Logger, server string, down func(error) bool, try func() error) error {
	var lines repeats
	defer lines.flush()
	pauses := newPauses(serverFirstPause, databaseMaxPause)
	for {
		err := try()
		if err == nil || ctx.Err() != nil || !down(err) {
			return err
		}
		pause := pauses.NextBackOff()
		lines.of(log, "").Warn("cannot use a server, trying again", "server", server, "reason", err, "pause", pause)
		if !wait(ctx.Done(), pause) {
			return err
		}
	}
}
