package inbox

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// A stopping runner finishes the events in work, and gives the others back at once.
func TestRunStop(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.AckWait = time.Hour }, quick)
	m.publishMany(20, 1)
	began, release := make(chan struct{}, 20), make(chan struct{})
	first := m.start(Config{Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		began <- struct{}{}
		<-release
		return effect(ctx, tx, msg)
	}})
	<-began
	var ending atomic.Bool
	m.natsProxy.OnNATS(func(msg sandbox.NATSMessage) sandbox.Action {
		if msg.ToServer && msg.Op == "UNSUB" {
			ending.Store(true)
		}
		return sandbox.Forward
	})
	stopped := make(chan error, 1)
	go func() { stopped <- first.stop() }()
	sandbox.WaitFor(t, limit, "the runner takes no more events", func() (bool, error) { return ending.Load(), nil })
	close(release)
	if err := <-stopped; err != nil {
		t.Error(err)
	}
	if n := len(m.effects("")); n < 1 || n == 20 {
		t.Errorf("%d effects of the first one", n)
	}
	m.start(Config{})
	m.expect(20, 1) // long before the ack deadline
}

// A stopping runner also gives back the events that are on their way to it, so the next one need not wait for the ack
// deadline.
func TestRunStopGivesBackAll(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.AckWait = time.Hour }, quick)
	m.publishMany(40, 4)
	var sent atomic.Int64
	held, ending := make(chan struct{}), make(chan struct{}, 1)
	m.natsProxy.OnNATS(func(msg sandbox.NATSMessage) sandbox.Action {
		switch {
		case msg.ToServer && msg.Op == "UNSUB":
			select {
			case ending <- struct{}{}:
			default:
			}
		case msg.Op == "HMSG" && strings.HasPrefix(msg.Subject, m.name+".") && sent.Add(1) == 10:
			close(held)
			return sandbox.Hold
		}
		return sandbox.Forward
	})
	first := m.start(Config{})
	<-held
	stopped := make(chan error, 1)
	go func() { stopped <- first.stop() }()
	<-ending
	m.natsProxy.Release()
	if err := <-stopped; err != nil {
		t.Error(err)
	}
	m.natsProxy.OnNATS(nil)
	m.start(Config{})
	m.expect(40, 4)
}

// The context of a handler that does not end is cancelled after the StopTimeout.
func TestRunStopTimeout(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, quick)
	m.publish("e0", "a0", 1)
	began := make(chan struct{})
	r := m.start(Config{StopTimeout: 50 * time.Millisecond, MaxPause: 10 * time.Millisecond, Handle: func(ctx context.Context, _ pgx.Tx, _ Message) error {
		close(began)
		<-ctx.Done()
		return ctx.Err()
	}})
	<-began
	r.log.wait(t, "a handler is slow and blocks its aggregate")
	if err := r.stop(); err != nil {
		t.Error(err)
	}
	m.start(Config{})
	m.expect(1, 1)
}

// The StopTimeout counts from the stop.
func TestHandlersOutlastAStopByTheStopTimeout(t *testing.T) {
	t.Parallel()
	for setting, want := range map[time.Duration]time.Duration{0: 10 * time.Second, time.Second: time.Second} {
		synctest.Test(t, func(t *testing.T) {
			s := &service{Config: Config{StopTimeout: setting}.withDefaults()}
			ctx, stop := context.WithCancel(t.Context())
			handling, release := s.handling(ctx)
			defer release()
			<-time.After(time.Hour)
			stopped := time.Now()
			stop()
			<-handling.Done()
			if took := time.Since(stopped); took != want {
				t.Errorf("StopTimeout %s: the handlers' context ended after %s, want %s", setting, took, want)
			}
		})
	}
}

func TestRunStopWhileItStarts(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, quick)
	questions := 0 // start asks first, and then Run
	hook, asked := sandbox.HoldFirst(func(msg sandbox.NATSMessage) bool {
		if msg.ToServer && strings.Contains(msg.Subject, ".CONSUMER.INFO.") {
			questions++
		}
		return questions == 2
	})
	m.natsProxy.OnNATS(hook)
	starting := m.start(Config{Handle: effect})
	<-asked
	if err := starting.stop(); err != nil {
		t.Error(err)
	}
}

// Run refuses a consumer that would lose events without a word.
func TestRunRefuses(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for name, change := range map[string]func(*jetstream.ConsumerConfig){
		"max_deliver":     func(c *jetstream.ConsumerConfig) { c.MaxDeliver = 5 },
		"ack policy":      func(c *jetstream.ConsumerConfig) { c.AckPolicy = jetstream.AckAllPolicy },
		"max_ack_pending": func(c *jetstream.ConsumerConfig) { c.MaxAckPending = -1 },
		"pinned": func(c *jetstream.ConsumerConfig) {
			c.PriorityPolicy, c.PriorityGroups, c.PinnedTTL = jetstream.PriorityPolicyNone, nil, 0
		},
		"at least 2s": func(c *jetstream.ConsumerConfig) { c.PinnedTTL = time.Second },
		"max_expires": func(c *jetstream.ConsumerConfig) { c.MaxRequestExpires = time.Second / 2 },
		"expires":     func(c *jetstream.ConsumerConfig) { c.InactiveThreshold = time.Hour },
		"not durable": func(c *jetstream.ConsumerConfig) { c.Name, c.Durable = c.Durable, "" },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t, change)
			consumer, err := m.js.Consumer(t.Context(), m.name, m.name)
			if err != nil {
				t.Fatal(err)
			}
			err = Run(t.Context(), Config{Consumer: consumer, DB: m.pool, Name: "x", Handle: effect})
			if !errors.Is(err, ErrConsumer) || !strings.Contains(err.Error(), name) {
				t.Error(err)
			}
		})
	}
	if err := Run(t.Context(), Config{}); !errors.Is(err, ErrConfig) {
		t.Error(err)
	}
}

// A stream can limit the life of its consumers. Run refuses such a consumer until stream and consumer are changed as the
// error says.
func TestRunRefusesLimitOfStream(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.publish("e0", "a0", 1)
	cfg := m.stream.CachedInfo().Config
	expiry := func(d time.Duration) {
		cfg.ConsumerLimits.InactiveThreshold = d
		if _, err := m.js.UpdateStream(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		if _, err := m.stream.CreateOrUpdateConsumer(t.Context(), ConsumerConfig(m.name)); err != nil {
			t.Fatal(err)
		}
	}
	expiry(time.Hour)
	consumer, err := m.js.Consumer(t.Context(), m.name, m.name)
	if err != nil {
		t.Fatal(err)
	}
	err = Run(t.Context(), Config{Consumer: consumer, DB: m.pool, Name: "x", Handle: effect})
	if !errors.Is(err, ErrConsumer) || !strings.Contains(err.Error(), "consumer_limits") {
		t.Error(err)
	}
	expiry(0)
	m.start(Config{})
	m.expect(1, 1)
}

// Without its tables, or the right to use them, a runner would set one event after the other aside.
func TestRunWithoutTables(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.publish("e0", "a0", 1)
	consumer, err := m.js.Consumer(t.Context(), m.name, m.name)
	if err != nil {
		t.Fatal(err)
	}
	for says, statement := range map[string]string{
		"42501": `SET ROLE pg_monitor`,
		"42P01": `SET search_path = pg_catalog`,
	} {
		config, err := pgxpool.ParseConfig(m.url)
		if err != nil {
			t.Fatal(err)
		}
		config.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error {
			_, err := conn.Exec(ctx, statement)
			return err
		}
		pool, err := pgxpool.NewWithConfig(t.Context(), config)
		if err != nil {
			t.Fatal(err)
		}
		err = Run(t.Context(), Config{Consumer: consumer, DB: pool, Name: m.name, Handle: effect})
		if !errors.Is(err, ErrTables) || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v", statement, err)
		}
		pool.Close()
	}
}

// A consumer that is deleted ends the runner with an error.
func TestRunConsumerDeleted(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, noRedelivery)
	consumer, err := m.js.Consumer(t.Context(), m.name, m.name)
	if err != nil {
		t.Fatal(err)
	}
	m.publish("e0", "a0", 1)
	ended := make(chan error, 1)
	go func() {
		ended <- Run(t.Context(), Config{Consumer: consumer, DB: m.pool, Name: m.name, Handle: effect})
	}()
	m.settled()
	if err := m.stream.DeleteConsumer(t.Context(), m.name); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-ended:
		if !errors.Is(err, jetstream.ErrConsumerDeleted) {
			t.Error(err)
		}
	case <-time.After(sandbox.Stretch(limit)):
		t.Error("it goes on")
	}
}

// deletedBeforePull is a consumer that is deleted while no pull request waits.
type deletedBeforePull struct {
	jetstream.Consumer
	m *consumerWorld
}

func (c deletedBeforePull) Messages(options ...jetstream.PullMessagesOpt) (jetstream.MessagesContext, error) {
	if err := c.m.stream.DeleteConsumer(c.m.t.Context(), c.m.name); err != nil {
		return nil, err
	}
	return c.Consumer.Messages(options...)
}

func TestRunConsumerDeletedBetweenPulls(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	m := openConsumerWorld(t, quick)
	consumer, err := m.js.Consumer(t.Context(), m.name, m.name)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), sandbox.Stretch(limit))
	defer cancel()
	err = Run(ctx, Config{Consumer: deletedBeforePull{consumer, m}, DB: m.pool, Name: m.name, Handle: effect})
	if !errors.Is(err, jetstream.ErrConsumerDeleted) {
		t.Errorf("Run returned %v", err)
	}
}
