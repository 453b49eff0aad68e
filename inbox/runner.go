package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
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
)

// Config configures a runner.
type Config struct {
	// Consumer is a durable pull consumer with explicit acks, a limited MaxAckPending and no MaxDeliver; see
	// [ConsumerConfig].
	Consumer jetstream.Consumer
	DB       DB     // a pool with a connection for each of Concurrency, and for those that Handle takes itself
	Name     string // of this consumer in the inbox's tables

	// Handle gives an event its effect, in the transaction that notes the event as processed; it must not commit or roll
	// back itself. After an error or a panic the transaction is rolled back, and the event is tried again after a pause,
	// unless the error wraps ErrPermanent. ctx ends only when a stopping runner waits no longer. A handler that hangs blocks
	// its aggregate: give a deadline to whatever may hang.
	Handle func(ctx context.Context, tx pgx.Tx, m Message) error

	Concurrency int // transactions at the same time; 0: 8
	Batch       int // events in one transaction; 0: 1

	// Attempts is how many attempts may fail before an event is dead, and the next one of its aggregate is handled; 0: 20,
	// which take ten minutes with the default pauses. An attempt while the database is unreachable does not count.
	Attempts   int
	FirstPause time.Duration // after the first failure, doubled after each further one; 0: 100 ms
	MaxPause   time.Duration // the longest pause; the log has a warning for a handler that takes longer; 0: a minute

	// RefuseGaps gives up an event whose number is not the next one of its aggregate: an event before it is missing, or it
	// comes late. Without RefuseGaps the event is handled, and the log has a warning. An event that relay repair sent may
	// come late, and is always handled.
	RefuseGaps bool
	// OnGap also offers to wait for a missing event. GapFail is the same as RefuseGaps, and GapWait takes precedence over it.
	OnGap       Gap
	GapPatience time.Duration // how long an event waits under GapWait; 0: a minute

	// Shared lets several processes work on one consumer at the same time. The consumer must not be pinned: clear its
	// PriorityPolicy, PriorityGroups and PinnedTTL. The events of an aggregate then have no order, unless OnGap is GapWait and
	// they are numbered from 1.
	//
	// Deprecated: Give each process a pinned consumer for a part of the subjects, which keeps the order without numbers.
	Shared bool

	StopTimeout time.Duration // how long a stopping runner waits for its handlers; 0: 10 s
	Log         *slog.Logger  // nil: slog.Default

	// Observe, if set, is told the outcome of each attempt after its transaction has ended, for metrics. It is called
	// concurrently and must not block. A crash can lose a call, so alert on the rows of [DeadTable].
	Observe func(m Message, outcome Outcome)
}

func (cfg Config) withDefaults() Config {
	cfg.Concurrency = cmp.Or(max(cfg.Concurrency, 0), DefaultConcurrency)
	cfg.Batch = max(cfg.Batch, 1)
	cfg.Attempts = cmp.Or(max(cfg.Attempts, 0), DefaultAttempts)
	cfg.FirstPause = cmp.Or(max(cfg.FirstPause, 0), DefaultFirstPause)
	cfg.MaxPause = cmp.Or(max(cfg.MaxPause, 0), DefaultMaxPause)
	cfg.StopTimeout = cmp.Or(max(cfg.StopTimeout, 0), DefaultStopTimeout)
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

// runner is one session of Run: it lasts until JetStream serves another process.
type runner struct {
	Config
	pinned     bool // JetStream serves one process at a time
	lanes      *lanes
	ending     <-chan struct{} // closed when the session ends
	missed     chan struct{}   // a delivery did not reach this runner
	alone      sync.RWMutex    // read-locked while events are in work; locked for an event that is handled alone
	outage     sync.Mutex      // held while a worker waits for the database
	lastOutage time.Time       // when the database last did not answer; guarded by outage
}

// Run consumes until ctx ends. Then it waits for the handlers and returns nil. It returns an error earlier only if trying
// again would not help: ErrConfig, ErrConsumer, ErrTables, a consumer that was deleted, a connection that was
// closed; or if the broker does not answer at the start. It waits for a database that is unreachable.
//
// Run needs pgx. A service on database/sql writes its own loop around [OnceSQL]; the example there keeps the order as well.
func Run(ctx context.Context, cfg Config) error {
	if cfg.Consumer == nil || cfg.DB == nil || cfg.Name == "" || cfg.Handle == nil {
		return ErrConfig
	}
	cfg = cfg.withDefaults()
	r := &runner{Config: cfg}
	consumer, err := r.checkConsumer(ctx)
	if err != nil {
		return err
	}
	if err := r.checkTables(ctx); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	var handlers sync.WaitGroup
	defer handlers.Wait()
	defer stop()
	for {
		r = &runner{Config: cfg, pinned: pinned(consumer), lanes: newLanes(), missed: make(chan struct{}, 1)}
		err := r.session(ctx, consumer, &handlers)
		if ctx.Err() != nil {
			return nil
		}
		if !errors.Is(err, errReplaced) {
			return err
		}
		cfg.Log.Info("JetStream serves another process, or did for a moment: this one has given its events back and stands by")
	}
}

// errReplaced ends a session: JetStream serves another process, or did for a moment.
var errReplaced = errors.New("another process is served")

// session consumes until the runner is replaced or ctx ends. Then it gives back the events that are not in work, and retries
// nothing. Handlers that have begun may finish, until ctx has ended StopTimeout ago. The next session does not wait for a
// handler that hangs: whoever gets the same event meanwhile waits in the database.
func (r *runner) session(ctx context.Context, consumer jetstream.ConsumerConfig, handlers *sync.WaitGroup) error {
	messages, err := r.Consumer.Messages(r.pullOptions(consumer)...)
	if err != nil {
		return fmt.Errorf("consume: %w", err)
	}
	handling, cancel := context.WithCancel(context.WithoutCancel(ctx))
	unhook := context.AfterFunc(ctx, func() { time.AfterFunc(r.StopTimeout, cancel) })
	ctx, end := context.WithCancelCause(ctx)
	r.ending = ctx.Done()
	var workers, helpers sync.WaitGroup
	for range r.Concurrency {
		workers.Go(func() { r.worker(handling) })
	}
	workers.Go(func() { r.retryDead(handling) })
	helpers.Go(func() { end(r.extendAcks(ctx, consumer.AckWait/3)) })
	helpers.Go(func() { r.resumeWhenComplete(ctx, consumer.AckWait) })
	end(r.read(ctx, messages))
	idle := r.lanes.stop()
	drain(messages)
	giveBack(idle)
	helpers.Wait()
	handlers.Go(func() {
		workers.Wait()
		giveBack(r.lanes.all())
		unhook()
		cancel()
	})
	return context.Cause(ctx)
}

// read puts the deliveries into the lanes, until ctx ends.
func (r *runner) read(ctx context.Context, messages jetstream.MessagesContext) error {
	pauses := newPauses(serverFirstPause, serverMaxPause)
	var last uint64 // delivery
	var pin string
	for {
		msg, err := messages.Next(jetstream.NextContext(ctx))
		if errors.Is(err, jetstream.ErrNoHeartbeat) && r.deleted(ctx) {
			err = jetstream.ErrConsumerDeleted
		}
		switch {
		case err != nil && ctx.Err() != nil:
			return nil
		case errors.Is(err, jetstream.ErrMsgIteratorClosed), errors.Is(err, jetstream.ErrConsumerDeleted), errors.Is(err, jetstream.ErrConsumerNotFound),
			errors.Is(err, nats.ErrConnectionClosed):
			return fmt.Errorf("consume: %w", err)
		case err != nil: // an unreachable server
			pause := pauses.NextBackOff()
			r.Log.Warn("JetStream delivers no events, trying again", "reason", err, "pause", pause)
			wait(r.ending, pause)
			continue
		}
		pauses.Reset()
		d, err := receive(msg)
		if err != nil {
			return fmt.Errorf("consume: %w", err)
		}
		if pin != "" && d.pin() != pin {
			_ = msg.Nak()
			return errReplaced
		}
		// A delivery is not always an attempt: another process may have ended in between. So at least two attempts are left
		// here.
		d.attempts = max(0, min(d.attempts, r.Attempts-2))
		d.pauses = newPauses(r.FirstPause, r.MaxPause)
		if d.number > last+1 && r.pinned {
			r.missedDelivery()
		}
		last, pin = d.number, d.pin()
		r.lanes.put(d)
	}
}

// deleted asks whether the consumer is gone: JetStream tells that only to a pull request that is waiting at the time.
func (r *runner) deleted(ctx context.Context) bool {
	_, err := r.Consumer.Info(ctx)
	return errors.Is(err, jetstream.ErrConsumerNotFound) || errors.Is(err, jetstream.ErrStreamNotFound)
}

// drain ends the deliveries, and gives back the messages that were sent and not read.
func drain(messages jetstream.MessagesContext) {
	messages.Drain()
	for {
		msg, err := messages.Next(jetstream.NextMaxWait(time.Second)) // an unreachable broker sends no end
		if err != nil {
			return
		}
		_ = msg.Nak()
	}
}

// giveBack has JetStream deliver events again at once. An event whose nak is lost comes when its ack deadline has passed.
func giveBack(all []*delivery) {
	for _, d := range all {
		_ = d.msg.Nak()
	}
}

// The pauses between attempts to reach a server.
const (
	serverFirstPause = 50 * time.Millisecond
	serverMaxPause   = 5 * time.Second
)

func newPauses(first, most time.Duration) *backoff.ExponentialBackOff {
	b := backoff.NewExponentialBackOff()
	b.InitialInterval, b.RandomizationFactor, b.Multiplier, b.MaxInterval = first, 0.2, 2, most
	b.Reset()
	return b
}

// extendAcks extends the ack deadlines of all events that are here, so that JetStream does not deliver them again. If
// another process is served, it waits for these events before it handles those that follow. Then extendAcks returns
// errReplaced, and they are given back.
func (r *runner) extendAcks(ctx context.Context, every time.Duration) error {
	tick := time.NewTicker(every / 2)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		now := time.Now()
		old := slices.DeleteFunc(r.lanes.all(), func(d *delivery) bool { return now.Sub(d.extended) < every }) // most are done earlier
		if len(old) == 0 {
			continue
		}
		if r.pinned {
			info, err := r.Consumer.Info(ctx)
			if err != nil {
				continue // an extension would not arrive either: the events are delivered again, and have no second effect
			}
			if len(info.PriorityGroups) == 0 || info.PriorityGroups[0].PinnedClientID != old[0].pin() {
				return errReplaced
			}
		}
		for _, d := range old {
			d.extended = now
			_ = d.msg.InProgress()
		}
	}
}

// wait reports false if ending was closed before d had passed.
func wait(ending <-chan struct{}, d time.Duration) bool {
	select {
	case <-ending:
		return false
	case <-time.After(d):
		return true
	}
}
