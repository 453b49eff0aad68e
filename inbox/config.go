package inbox

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"
)

// DB begins transactions. *pgxpool.Pool is one.
type DB interface {
	Begin(ctx context.Context) (pgx.Tx, error)
}

// Defaults of a [Config].
const (
	DefaultConcurrency = 8
	DefaultAttempts    = 20
	DefaultFirstPause  = 100 * time.Millisecond
	DefaultMaxPause    = time.Minute
	DefaultGapPatience = time.Minute
	DefaultStopTimeout = 10 * time.Second
	DefaultEvictAfter  = 15 * time.Second
	DefaultBatch       = 100 // with HandleBatch
)

// Config configures a runner.
type Config struct {
	// Consumer is a durable pull consumer with explicit acks, a limited MaxAckPending and no MaxDeliver; see
	// [ConsumerConfig].
	Consumer jetstream.Consumer
	DB       DB     // a pool with a connection for each of Concurrency, and for those that Handle takes itself
	Name     string // the key of this consumer's records; under a new Name, a redelivered event takes effect again

	// Partitions replaces Consumer for a service whose replicas all work. They share these consumers among them, so
	// each replica must give the same ones in the same order; see [CreatePartitions].
	Partitions []jetstream.Consumer

	// Stream is the consumer's stream, and optional. With it a stopping replica hands over at once instead of when its
	// pin expires, and a consumer with a subject filter notices that messages have expired before it had them.
	Stream jetstream.Stream

	// Handle gives an event its effect, in the transaction that notes the event as processed; it must not commit or
	// roll back itself. After an error or a panic the transaction is rolled back, and the event is tried again after a
	// pause, unless the error wraps ErrPermanent. ctx ends after Timeout, or when a stopping runner waits no longer. A
	// handler that hangs blocks its aggregate, and those of its batch. Change a setting with SET LOCAL, never with SET.
	//
	// If a handler commits anyway and then fails, the event is dead at once. If it rolls back, the attempt has failed.
	// In a batch of several events its commit fails, and each event then gets a transaction of its own.
	Handle func(ctx context.Context, tx pgx.Tx, m Message) error

	// HandleBatch replaces Handle for a handler that writes many events with one statement. It gets the events that are
	// there, at least one and at most Batch, without duplicates, and those of an aggregate in their order. A batch that
	// fails is halved until the failing event is alone; only then does the failure count.
	HandleBatch func(ctx context.Context, tx pgx.Tx, batch []Message) error

	Concurrency int // transactions at the same time, over all partitions; 0: 8
	Batch       int // events in one transaction; 0: 1, or 100 with HandleBatch

	// Timeout is the deadline of each call of the handler. PostgreSQL ends a transaction that is idle for a second
	// longer, so a handler that ignores its context loses its locks, too. 0: no limit.
	Timeout time.Duration

	// EvictAfter is how long a replica that has taken over waits for the open transactions of the one that it replaces,
	// which may be frozen or cut off, before it ends them. 0: 15 s, or StopTimeout if that is longer; negative: for
	// ever.
	EvictAfter time.Duration

	// Hold keeps an aggregate's order across failures. An event that fails moves to inbox_held with all that follow it
	// in its aggregate, and is tried again from there. If it becomes a dead letter, they stay there until it is
	// retried or discarded. They are acked, so they take no room from other aggregates.
	//
	// A replica without Hold still serves the queues that exist, and begins no new ones.
	Hold bool

	// Attempts is how many attempts may fail before an event is dead, and, without Hold, the next one of its aggregate
	// is handled; 0: 20, which take ten minutes with the default pauses. An attempt while the database is unreachable
	// or read-only does not count. Each earlier delivery counts as one, even if a stop or a handover has ended it, but
	// those leave the event at least two attempts, if Attempts allows two.
	Attempts   int
	FirstPause time.Duration // after the first failure, doubled after each further one; 0: 100 ms
	MaxPause   time.Duration // the longest pause; the log has a warning for a handler that takes longer; 0: a minute

	// RefuseGaps sets aside an event whose number is not the next one of its aggregate: an event before it is missing,
	// or it comes late. Without RefuseGaps the event is handled, and the log has a warning. An event that relay repair
	// sent may come late, and is always handled. The consumer must read all subjects of its aggregates; see [Gap].
	RefuseGaps bool
	// OnGap also offers to wait for a missing event. GapFail is the same as RefuseGaps, and GapWait takes precedence
	// over it.
	OnGap       Gap
	GapPatience time.Duration // how long an event waits under GapWait; 0: a minute

	// Shared lets several processes work on one consumer at the same time. The consumer must not be pinned: clear its
	// PriorityPolicy, PriorityGroups and PinnedTTL. The events of an aggregate then have no order, unless OnGap is
	// GapWait and they are numbered from 1.
	//
	// Deprecated: Use Partitions, which keep the order without numbers.
	Shared bool

	// StopTimeout is how long a stopping runner lets its handlers work before it cancels their context; 0: 10 s. It
	// still waits until they return.
	StopTimeout time.Duration

	Log *slog.Logger // nil: slog.Default

	// Observe, if set, is told the outcome of each attempt after its transaction has ended, for metrics. It is called
	// concurrently and must not block. A crash can lose a call, so alert on the rows of [DeadTable].
	Observe func(m Message, outcome Outcome)
}

// withDefaults gives a setting its default if it is zero or negative. Only a negative EvictAfter stays.
func (cfg Config) withDefaults() Config {
	cfg.Concurrency = cmp.Or(max(cfg.Concurrency, 0), DefaultConcurrency)
	if cfg.HandleBatch != nil && cfg.Batch <= 0 {
		cfg.Batch = DefaultBatch
	}
	cfg.Batch = max(cfg.Batch, 1)
	cfg.Attempts = cmp.Or(max(cfg.Attempts, 0), DefaultAttempts)
	cfg.FirstPause = cmp.Or(max(cfg.FirstPause, 0), DefaultFirstPause)
	cfg.MaxPause = cmp.Or(max(cfg.MaxPause, 0), DefaultMaxPause)
	cfg.StopTimeout = cmp.Or(max(cfg.StopTimeout, 0), DefaultStopTimeout)
	cfg.EvictAfter = cmp.Or(cfg.EvictAfter, max(DefaultEvictAfter, cfg.StopTimeout))
	cfg.GapPatience = cmp.Or(max(cfg.GapPatience, 0), DefaultGapPatience)
	if cfg.RefuseGaps && cfg.OnGap == GapAccept {
		cfg.OnGap = GapFail
	}
	cfg.Log = cmp.Or(cfg.Log, slog.Default()).With("consumer", cfg.Name)
	if cfg.Observe == nil {
		cfg.Observe = func(Message, Outcome) {}
	}
	return cfg
}

// configError is an ErrConfig about settings that exclude each other.
type configError string

func (e configError) Error() string { return string(e) }

func (configError) Unwrap() error { return ErrConfig }

const errSharedOrder = configError("Shared keeps no order, so it excludes Hold and Partitions")

func (cfg Config) validate() error {
	hasConsumer := cfg.Consumer != nil || len(cfg.Partitions) > 0
	hasHandler := cfg.Handle != nil || cfg.HandleBatch != nil
	hasTables := cfg.DB != nil && cfg.Name != ""
	switch {
	case !hasConsumer || !hasHandler || !hasTables:
		return ErrConfig
	case cfg.Consumer != nil && len(cfg.Partitions) > 0:
		return configError("want either Consumer or Partitions")
	case slices.Contains(cfg.Partitions, nil):
		return configError("one of Partitions is nil")
	}
	return cfg.validateOptions()
}

// validateOptions checks what does not depend on the connections.
func (cfg Config) validateOptions() error {
	switch {
	case cfg.Handle != nil && cfg.HandleBatch != nil:
		return configError("want either Handle or HandleBatch")
	case cfg.Shared && (cfg.Hold || len(cfg.Partitions) > 0):
		return errSharedOrder
	case cfg.Hold && cfg.OnGap == GapWait:
		return configError("Hold excludes GapWait: a missing event would be held behind the one that waits for it")
	case cfg.Timeout < 0:
		return configError(fmt.Sprintf("Timeout is %s: want 0 for no limit, or more", cfg.Timeout))
	}
	return nil
}
