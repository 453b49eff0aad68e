package inbox

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Service describes a consumer for [Serve].
type Service struct {
	Name string // of the consumer, in JetStream and in the inbox's tables

	// Subjects are the events to consume, with wildcards if need be; none: the whole stream. If they have a partition as a
	// token, as in "outbox.{partition:16}.order.placed", all replicas work at the same time; see [CreatePartitions].
	Subjects []string

	DatabaseURL string // of the consumer's database, with one host or several
	NATSURL     string // several are separated by commas

	// Handle gives an event its effect; see Config.Handle.
	Handle func(ctx context.Context, tx pgx.Tx, m Message) error

	Stream string // "": OUTBOX
	Domain string // the JetStream domain of the stream, if the server has another one

	// PruneOlderThan is the OlderThan of a [Prune] that runs at the start and about once a day. 0: nothing is pruned.
	PruneOlderThan time.Duration

	// Config has the other options of [Run], such as HandleBatch, Hold and Log. Its DB can replace DatabaseURL; that pool stays
	// the caller's. Serve sets Name, Consumer, Partitions and Stream.
	Config Config

	// These apply after the settings of Serve, and can override them.
	NATSOptions       []nats.Option                   // for credentials and TLS
	ConfigurePool     func(*pgxpool.Config)           // for what DatabaseURL cannot express
	ConfigureConsumer func(*jetstream.ConsumerConfig) // changes a [ConsumerConfig] before the consumer is created
}

// Serve connects to PostgreSQL and NATS, and calls [Run] until ctx ends. Then it closes both connections and returns nil.
//
// It waits for servers that are down, reconnects for ever, and uses the host of DatabaseURL that accepts writes. It creates the
// inbox's tables if some are missing and its role may, and the JetStream consumer if that is missing.
//
// On an existing consumer it only adds subjects, and logs other differences: during a rollout, an old replica that narrowed the
// filter would make the new ones skip events. So Handle still gets a subject that you have removed from Subjects, until you
// edit the consumer.
//
// Serve returns an error if waiting would not help: credentials or settings are wrong, the stream does not exist, or Run
// returns one.
func Serve(ctx context.Context, s Service) error {
	if err := s.serve(ctx); err != nil && ctx.Err() == nil {
		return fmt.Errorf("serve consumer %q: %w", s.Name, err)
	}
	return nil
}

func (s Service) serve(ctx context.Context) error {
	cfg, err := s.runConfig()
	if err != nil {
		return err
	}
	wanted, partitioned, err := s.consumerConfigs()
	if err != nil {
		return err
	}
	log := cfg.withDefaults().Log
	if cfg.DB == nil {
		pool, err := s.openPool(ctx)
		if err != nil {
			return err
		}
		defer pool.Close()
		cfg.DB = pool
	}
	if err := untilUp(ctx, log, "PostgreSQL", databaseDown, func() error { return ensureTables(ctx, cfg.DB, log) }); err != nil {
		return err
	}
	var nc *nats.Conn
	if err := untilUp(ctx, log, "NATS", brokerDown, func() (err error) {
		nc, err = s.connect(log)
		return err
	}); err != nil {
		return err
	}
	defer nc.Close()
	return untilUp(ctx, log, "JetStream", brokerDown, func() error {
		stream, consumers, err := s.ensureConsumers(ctx, nc, wanted, log)
		if err != nil {
			return withRefusal(nc, err)
		}
		cfg.Stream = stream
		if partitioned {
			cfg.Partitions = consumers
		} else {
			cfg.Consumer = consumers[0]
		}
		prune := PruneConfig{DB: cfg.DB, Name: s.Name, Stream: stream, Consumer: consumers[0], OlderThan: s.PruneOlderThan}
		return withRefusal(nc, runAndPrune(ctx, cfg, prune, log))
	})
}

// runConfig returns the configuration of Run, without the connections.
func (s Service) runConfig() (Config, error) {
	cfg := s.Config
	if s.Handle != nil {
		cfg.Handle = s.Handle
	}
	switch {
	case s.Name == "":
		return cfg, configError("want a Name")
	case s.NATSURL == "":
		return cfg, configError("want a NATSURL")
	case (s.DatabaseURL == "") == (cfg.DB == nil):
		return cfg, configError("want either a DatabaseURL or Config.DB")
	case cfg.Handle == nil && cfg.HandleBatch == nil:
		return cfg, configError("want Handle or Config.HandleBatch")
	case s.Handle != nil && s.Config.Handle != nil:
		return cfg, configError("want either Handle or Config.Handle")
	case cfg.Name != "", cfg.Consumer != nil, cfg.Partitions != nil, cfg.Stream != nil:
		return cfg, configError("leave Name, Consumer, Partitions and Stream of Config to Serve, or call Run")
	}
	cfg.Name = s.Name
	return cfg, cfg.validateOptions()
}

func (s Service) streamName() string { return cmp.Or(s.Stream, "OUTBOX") }

// untilUp calls try until it returns anything but the error of a server that is down.
func untilUp(ctx context.Context, log *slog.Logger, server string, down func(error) bool, try func() error) error {
	for pauses := newPauses(serverFirstPause, databaseMaxPause); ; {
		err := try()
		if err == nil || ctx.Err() != nil || !down(err) {
			return err
		}
		pause := pauses.NextBackOff()
		log.Warn("a server is unreachable, trying again", "server", server, "reason", err, "pause", pause)
		if !wait(ctx.Done(), pause) {
			return err
		}
	}
}
