package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/limits"
)

const (
	consumerKind       = "consumer" // of a child process
	partitionedSubject = "outbox.{partition:4}.{topic}"
	consumerPartitions = 4
)

// replica is a process of a service. It is safe for concurrent use.
type replica struct {
	serviceKind
	databaseURL string
	natsURL     string
	log         *slog.Logger
}

// replicaMain is a replica, in a child process. Its arguments are its serviceKind and the two URLs.
func replicaMain(args []string, stderr io.Writer) int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	log := slog.New(slog.NewTextHandler(stderr, nil)).With("process", os.Getpid())
	r := replica{databaseURL: args[1], natsURL: args[2], log: log}
	if err := json.Unmarshal([]byte(args[0]), &r.serviceKind); err != nil {
		log.Error("the replica cannot read its settings", "reason", err)
		return exitFailed
	}
	consume := r.serve
	if r.Routine {
		consume = r.run
	}
	if err := consume(ctx); err != nil && ctx.Err() == nil {
		log.Error("the replica ends by itself", "consumer", r.Name, "reason", err)
		return exitFailed
	}
	return 0
}

// serve consumes with inbox.Serve, which must outlast every fault without help.
func (r replica) serve(ctx context.Context) error {
	s := inbox.Service{
		Name: r.Name, DatabaseURL: r.databaseURL, NATSURL: r.natsURL, Stream: streamName,
		Subjects: r.subjects(), Config: r.config(), ConfigurePool: r.nameSessions, ConfigureConsumer: r.configureConsumer,
		PruneOlderThan: r.PruneOlderThan,
	}
	if r.Partitions {
		s.Subjects = []string{partitionedSubject}
	}
	return inbox.Serve(limits.With(ctx, limits.Set{PrunePause: prunePause, PruneMargin: pruneMargin}), s)
}

// run consumes with inbox.Run, like a service that has its own connections and migrates its tables at each start.
func (r replica) run(ctx context.Context) error {
	config, err := pgxpool.ParseConfig(r.databaseURL)
	if err != nil {
		return err
	}
	config.MaxConns = 4
	r.nameSessions(config)
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer pool.Close()
	if _, err := pool.Exec(ctx, inbox.DDL()); err != nil {
		return err
	}
	if _, err := pool.Exec(ctx, `INSERT INTO starts SELECT $1, now(), coalesce(max(n), 0) FROM effects`, r.Name); err != nil {
		return err
	}
	nc, err := nats.Connect(r.natsURL, nats.MaxReconnects(-1), nats.RetryOnFailedConnect(true))
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	cfg := r.config()
	cfg.DB = pool
	cfg.Name = r.Name
	if err := persist(ctx, "the consumers exist", func() error { return r.addConsumers(ctx, js, &cfg) }); err != nil {
		return err
	}
	for { // Run returns if JetStream does not answer at its start, as on a very busy machine
		if err := inbox.Run(ctx, cfg); !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
	}
}

// addConsumers creates the service's JetStream consumers, and puts them into cfg.
func (r replica) addConsumers(ctx context.Context, js jetstream.JetStream, cfg *inbox.Config) error {
	stream, err := js.Stream(ctx, streamName)
	if err != nil {
		return err
	}
	if r.Partitions || r.Hold { // the plain service has only what release 0.3.0 offered
		cfg.Stream = stream
	}
	consumer := inbox.ConsumerConfig(r.Name)
	consumer.FilterSubjects = r.subjects()
	r.configureConsumer(&consumer)
	if r.Partitions {
		cfg.Partitions, err = inbox.CreatePartitions(ctx, stream, consumer, partitionedSubject)
		return err
	}
	cfg.Consumer, err = stream.CreateOrUpdateConsumer(ctx, consumer)
	return err
}

// config returns the settings that do not depend on the connections.
func (r replica) config() inbox.Config {
	cfg := inbox.Config{
		Hold: r.Hold, Batch: r.Batch, Concurrency: r.Concurrency, Attempts: r.Attempts, Log: r.log,
		Timeout: r.Timeout, StopTimeout: r.StopTimeout, EvictAfter: r.EvictAfter, MaxPause: 5 * time.Second,
	}
	if r.SpedUp {
		cfg.FirstPause = inbox.DefaultFirstPause / speedUp
		cfg.MaxPause = inbox.DefaultMaxPause / speedUp
	}
	if r.HandleBatch {
		cfg.HandleBatch = r.handle
		return cfg
	}
	cfg.Handle = func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		return r.handle(ctx, tx, []inbox.Message{m})
	}
	return cfg
}

func (r replica) configureConsumer(consumer *jetstream.ConsumerConfig) {
	consumer.AckWait = r.AckWait
	if r.WithoutHistory {
		consumer.DeliverPolicy = jetstream.DeliverNewPolicy
	}
}

// subjects returns the service's filter, which is empty if it takes all topics.
func (r replica) subjects() (all []string) {
	for _, topic := range r.Topics {
		all = append(all, "outbox.*."+topic)
	}
	return all
}

// nameSessions lets the faults find the sessions of a service, and the judge the process that has written a row.
func (r replica) nameSessions(config *pgxpool.Config) {
	config.ConnConfig.RuntimeParams["application_name"] = fmt.Sprintf("%s %d", r.Name, os.Getpid())
}
