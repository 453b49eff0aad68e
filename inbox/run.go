package inbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxdb"
	"github.com/relay/relay/internal/consumer/inboxrow"
)

// service is one call of Run: what its runners share. It is safe for concurrent use.
type service struct {
	Config
	served  *served  // nil if the program has called Run itself
	replica int32    // tells this call from all others
	sources []source // Consumer, or Partitions

	Consumer hidden // use session.consumer: Config.Consumer is nil with Partitions
	DB       hidden // use db: Config.DB would not restore the settings that a handler has changed

	db           *inboxdb.Database
	table        inboxrow.Judgement // of processed_events
	extended     bool               // the database has all tables of DDL, not only the first three
	keepsHistory bool               // inbox_consumers has the column history
	mayRenew     bool               // this role may update processed_at; see renew.go

	gate     *gate
	slots    chan struct{}  // one for each batch or retry in work
	handlers sync.WaitGroup // of sessions that have ended
	heldWork chan struct{}  // inbox_held has changed
	follows  atomic.Bool    // another replica serves inbox_held and the retries

	unhandled unhandled
	repeats   repeats
	payloads  deliveredPayloads
}

// hidden is the type of a field that hides one of Config, so that the compiler refuses its use by mistake.
type hidden struct{}

// served is what Serve tells a service beside its Config.
type served struct {
	headersOnly bool      // ConfigureConsumer has set that
	historyEnd  time.Time // repaired events that were committed before it are discarded; zero: none

	filters map[string][]string // the subjects that have a handler, by JetStream consumer
	retries retryScope
}

// source is a JetStream consumer, with its state at the start.
type source struct {
	consumer jetstream.Consumer
	info     *jetstream.ConsumerInfo
	history  inboxrow.History

	headersOnly bool // the program has asked for messages without payloads
}

// Run consumes until ctx ends. Then it waits for the handlers and returns nil. It returns an error earlier only if
// trying again would not help: ErrConfig, ErrConsumer, ErrTables, ErrPooler, a consumer that was deleted, a connection
// that was closed; or if the broker does not answer at the start. It waits for a database that is unreachable or
// read-only, and follows it to another host.
//
// The caller owns both connections, and their settings decide how soon a failure is noticed: see [Serve], which has the
// right ones, or docs/reference/inbox.md.
//
// Run needs pgx. A service on database/sql or GORM can use pgx's driver there, with the adapter in
// examples/integrations, or write its own loop around [OnceSQL].
func Run(ctx context.Context, cfg Config) error { return runService(ctx, cfg, nil) }

// runService is Run: it checks the configuration, the JetStream consumers and the database, and then consumes until ctx
// ends. served is what Serve adds to cfg, and nil if the program has called Run itself.
func runService(ctx context.Context, cfg Config, served *served) error {
	if err := cfg.validate(); err != nil {
		return err
	}
	cfg = cfg.withDefaults()
	cfg.warnOfUnitlessDurations()
	s := &service{
		Config: cfg, replica: rand.Int32(), gate: newGate(cfg.MaxPause), slots: make(chan struct{}, cfg.Concurrency),
		heldWork: make(chan struct{}, 1), served: served,
	}
	defer s.repeats.flush()
	err := s.openSources(ctx)
	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		return nil
	}
	if err != nil {
		return err
	}
	s.db, err = inboxdb.Open(ctx, cfg.DB, cfg.Concurrency, cfg.Log)
	if err != nil {
		return err
	}
	defer s.db.Close()
	if err := s.checkDatabase(ctx); err != nil || ctx.Err() != nil {
		return err
	}
	if text := s.table.Warning(); text != "" {
		s.Log.Warn("the inbox uses a table processed_events that it has not created", "reason", text)
	}
	s.Log.Info("the consumer is ready")
	return s.serve(ctx)
}

// consumers returns Consumer, or else Partitions.
func (cfg Config) consumers() []jetstream.Consumer {
	if cfg.Consumer != nil {
		return []jetstream.Consumer{cfg.Consumer}
	}
	return cfg.Partitions
}

// openSources fills s.sources with Consumer, or with Partitions, and the present state of each. It refuses a consumer
// that is not safe to use.
func (s *service) openSources(ctx context.Context) error {
	for _, consumer := range s.consumers() {
		info, err := untilKnown(ctx, consumer.Info)
		if err != nil {
			return fmt.Errorf("ask for the consumer: %w", err)
		}
		if err := s.checkConsumer(info); err != nil {
			return cautionIfUsed(err, info)
		}
		headersOnly, err := s.checkHeadersOnly(info)
		if err != nil {
			return err
		}
		warnIfUnitless(s.Log.With("durable", info.Name), "AckWait or BackOff", info.Config.AckWait)
		s.unhandled.observe(info)
		s.sources = append(s.sources, source{consumer: consumer, info: info, headersOnly: headersOnly})
	}
	return nil
}

// serve consumes until outer ends or a consumer fails, and then waits for the handlers. Beside that it watches for a
// failover, serves retry requests, and does this replica's share of the partitions and of inbox_held. It returns the
// consumer's error, or nil if outer has ended.
func (s *service) serve(outer context.Context) error {
	ctx, fail := context.WithCancelCause(outer)
	defer fail(nil)
	consume := func(ctx context.Context, from source) {
		if err := s.consume(ctx, from); err != nil {
			stopWith(ctx, fail, s.Log, err)
		}
	}
	// A failover during the stop must still interrupt the handlers that wait for the former primary.
	following, stopFollowing := context.WithCancel(context.WithoutCancel(ctx))
	var follower, tasks sync.WaitGroup
	follower.Go(func() { s.db.FollowPrimary(following) })
	defer follower.Wait()
	defer stopFollowing()
	tasks.Go(func() { s.serveRetries(ctx) })
	if s.extended {
		tasks.Go(func() { s.share(ctx, consume) })
	}
	if s.Config.Consumer != nil { // otherwise share consumes the partitions
		consume(ctx, s.sources[0])
	}
	tasks.Wait()
	s.handlers.Wait()
	if outer.Err() != nil {
		return nil
	}
	return context.Cause(ctx)
}

// stopWith ends ctx with an error that Run or Serve is going to return. It also logs the error, because both first wait
// for the handlers, and one that ignores its context may never return.
func stopWith(ctx context.Context, fail func(error), log *slog.Logger, err error) {
	if ctx.Err() == nil {
		log.Error("the consumer stops, and returns this error once its handlers have returned", "reason", err)
	}
	fail(err)
}

// handling returns the context of handlers, which ends StopTimeout after ctx.
func (s *service) handling(ctx context.Context) (handling context.Context, release func()) {
	return outlasting(ctx, s.StopTimeout)
}

// outlasting returns a context that ends some time after ctx.
func outlasting(ctx context.Context, by time.Duration) (later context.Context, release func()) {
	later, cancel := context.WithCancel(context.WithoutCancel(ctx))
	unhook := context.AfterFunc(ctx, func() { time.AfterFunc(by, cancel) })
	return later, func() {
		unhook()
		cancel()
	}
}
