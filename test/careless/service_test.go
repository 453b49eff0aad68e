package careless

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

const serviceName = "mail"

// supervisor runs the replicas of the service, and starts each again when Serve returns an error.
type supervisor struct {
	stop     context.CancelFunc // nil while the service is stopped
	replicas sync.WaitGroup
	refusals atomic.Int64 // how often Serve has returned an error

	// meddling rises at the beginning and at the end of an action that may make Serve return. So it is odd during
	// such an action.
	meddling atomic.Int64

	starts startGate
}

// meddle runs an action that excuses the errors of every call of Serve which overlaps it.
func (s *supervisor) meddle(action func()) {
	s.meddling.Add(1)
	defer s.meddling.Add(1)
	action()
}

func (r *round) startService() {
	if r.supervisor.stop != nil {
		return
	}
	ctx, stop := context.WithCancel(sandbox.Patient(r.t))
	r.supervisor.stop = stop
	for replica := range r.service.replicas {
		r.supervisor.replicas.Go(func() { r.supervise(ctx, r.log.With("replica", replica)) })
	}
}

func (r *round) stopService() {
	if r.supervisor.stop == nil {
		return
	}
	r.supervisor.stop()
	r.supervisor.replicas.Wait()
	r.supervisor.stop = nil
}

func (r *round) supervise(ctx context.Context, log *slog.Logger) {
	const restartDelay = 300 * time.Millisecond
	for {
		before := r.supervisor.meddling.Load()
		ended := r.supervisor.starts.begin()
		err := r.serve(ctx, slog.New(readyHandler{log.Handler(), ended}), r.configureConsumer)
		ended()
		if ctx.Err() != nil {
			return
		}
		log.Info("TEST: Serve has returned", "err", err)
		r.supervisor.refusals.Add(1)
		if undisturbed := before%2 == 0 && r.supervisor.meddling.Load() == before; undisturbed {
			r.t.Errorf("Serve has returned, although nobody has touched its consumers: %v", err)
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(restartDelay):
		}
	}
}

// deployWithMaxDeliver runs a version of the service that Serve must refuse.
func (r *round) deployWithMaxDeliver() {
	ctx, cancel := context.WithTimeout(sandbox.Patient(r.t), sandbox.Stretch(harness.Limit))
	defer cancel()
	err := r.serve(ctx, r.log, func(c *jetstream.ConsumerConfig) {
		r.configureConsumer(c)
		c.MaxDeliver = 5
	})
	if !errors.Is(err, inbox.ErrConsumer) {
		r.t.Errorf("with MaxDeliver, Serve returns %v, want ErrConsumer", err)
	}
}

// serve is the life of one process of the service.
func (r *round) serve(ctx context.Context, log *slog.Logger, configure func(*jetstream.ConsumerConfig)) error {
	s := inbox.Service{
		Name: serviceName, NATSURL: r.world.NC.ConnectedUrl(), Stream: r.world.StreamName, ConfigureConsumer: configure,
		Config: inbox.Config{
			Batch: r.service.batch, Concurrency: r.service.concurrency, Hold: r.service.hold, Log: log,
			Attempts: 5, FirstPause: 20 * time.Millisecond,
		},
	}
	switch r.service.handler {
	case withHandle:
		s.Subjects = []string{r.subject("*")}
		s.Handle = r.handle
	case withHandleBatch:
		s.Subjects = []string{r.subject("*")}
		s.Config.HandleBatch = r.handleBatch
	case withHandlers:
		s.Handlers = inbox.Handlers{}
		for _, topic := range topics {
			s.Handlers[r.subject(topic)] = r.handle
		}
	}
	if r.service.pool == poolOfServe {
		s.DatabaseURL = r.world.Database
		return inbox.Serve(ctx, s)
	}
	pool, err := pgxpool.New(ctx, r.world.Database)
	if err != nil {
		return err
	}
	defer pool.Close()
	s.Config.DB = pool
	if r.service.pool == wrappedPool {
		s.Config.DB = struct{ inbox.DB }{pool}
	}
	return inbox.Serve(ctx, s)
}

func (r *round) configureConsumer(c *jetstream.ConsumerConfig) {
	// Short times keep the round short.
	c.AckWait = 2 * time.Second
	c.PinnedTTL = 2 * time.Second
	c.MaxAckPending = r.service.maxAckPending
	c.HeadersOnly = r.service.headersOnly
	switch r.service.start {
	case startAll:
	case startNew:
		c.DeliverPolicy = jetstream.DeliverNewPolicy
	case startLast:
		c.DeliverPolicy = jetstream.DeliverLastPolicy
	case startTime:
		c.DeliverPolicy = jetstream.DeliverByStartTimePolicy
		c.OptStartTime = &r.firstTime
	case startSequence:
		c.DeliverPolicy = jetstream.DeliverByStartSequencePolicy
		c.OptStartSeq = r.firstSequence
	}
}

// subject returns the subject of a topic, in the form that relay and Serve take.
func (r *round) subject(topic string) string {
	if r.service.partitions == 0 {
		return r.world.Subject(topic)
	}
	return r.world.Subject(fmt.Sprintf("{partition:%d}.%s", r.service.partitions, topic))
}

// durables returns the names of the service's JetStream consumers.
func (r *round) durables() []string {
	if r.service.partitions == 0 {
		return []string{serviceName}
	}
	var names []string
	for i := range r.service.partitions {
		names = append(names, fmt.Sprint(serviceName, "-", i))
	}
	return names
}
