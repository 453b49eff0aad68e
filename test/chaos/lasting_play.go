package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	"github.com/relay/relay/internal/sandbox"
)

// play begins the fault, and then lets the round pass, with orders and disturbances.
func (l *lasting) play(ctx context.Context) error {
	if err := l.beginFault(ctx); err != nil {
		return fmt.Errorf("begin the fault: %w", err)
	}
	l.diary.Info("the fault has begun")
	end := time.Now().Add(lastingRound)
	over := make(chan struct{})
	tasks, ctx := errgroup.WithContext(ctx)
	tasks.Go(func() error { return l.order(ctx, over) })
	tasks.Go(func() error {
		defer close(over)
		if err := l.disturb(ctx); err != nil {
			return err
		}
		return pause(ctx, max(time.Until(end), 5*lastingMinute)) // the last disturbance must reach the record, too
	})
	return tasks.Wait()
}

// beginFault commits the culprit, and causes the other parts of the fault. A handler that fails or hangs gets the
// culprit first. Otherwise the culprit comes last, so that it meets the fault.
func (l *lasting) beginFault(ctx context.Context) error {
	steps := []func(context.Context) error{l.commitCulprit, l.causeFaults}
	if l.fault.callsBeforeTheRest() == 0 {
		slices.Reverse(steps)
	}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (l *lasting) commitCulprit(ctx context.Context) error {
	if err := l.commit(ctx, "order", culpritAggregate, culpritPayload); err != nil {
		return err
	}
	return sandbox.Until(ctx, time.Minute, "the handler has got the culprit", func() (done bool, err error) {
		const enough = `SELECT CASE WHEN is_called THEN last_value ELSE 0 END >= $1 FROM culprit_calls`
		err = l.db.QueryRow(ctx, enough, l.fault.callsBeforeTheRest()).Scan(&done)
		return done, err
	})
}

// causeFaults causes the parts of the fault that are neither the handler's nor in the configuration of NATS.
func (l *lasting) causeFaults(ctx context.Context) error {
	if l.fault.Consumer != "" {
		change := func(s jetstream.Stream) error { return l.changeConsumers(ctx, s) }
		if err := persist(ctx, "the consumers are changed", func() error { return l.withStream(ctx, change) }); err != nil {
			return err
		}
	}
	if l.fault.Stopped {
		if err := l.service(faultyService).close(); err != nil {
			return err
		}
	}
	if l.fault.NoRelay {
		return errors.Join(l.relays[0].close(), l.relays[1].close())
	}
	return nil
}

// changeConsumers applies the fault to each JetStream consumer of the faulty service.
func (l *lasting) changeConsumers(ctx context.Context, s jetstream.Stream) error {
	listed := s.ListConsumers(ctx)
	var configs []jetstream.ConsumerConfig
	for info := range listed.Info() {
		if strings.HasPrefix(info.Name, faultyService) {
			configs = append(configs, info.Config)
		}
	}
	if err := listed.Err(); err != nil {
		return err
	}
	for _, config := range configs {
		if err := l.fault.Consumer.apply(ctx, s, config); err != nil {
			return err
		}
	}
	return nil
}

func (f consumerFault) apply(ctx context.Context, s jetstream.Stream, config jetstream.ConsumerConfig) error {
	switch f {
	case paused:
		_, err := s.PauseConsumer(ctx, config.Durable, time.Now().Add(time.Hour))
		return err
	case deleted:
		return s.DeleteConsumer(ctx, config.Durable)
	case wrongFilter:
		config.FilterSubjects = nil
		config.FilterSubject = "outbox.*.oder"
	case oneDelivery:
		config.MaxDeliver = 1
	case oneUnacked:
		config.MaxAckPending = 1
	}
	_, err := s.UpdateConsumer(ctx, config)
	return err
}

// order commits four orders a second, of 50 aggregates, unless the round is quiet.
func (l *lasting) order(ctx context.Context, over <-chan struct{}) error {
	for n := 0; !l.fault.Quiet; n++ {
		if err := l.commit(ctx, "order", strconv.Itoa(n%50), "{}"); err != nil {
			return err
		}
		select {
		case <-over:
			return nil
		case <-time.After(250 * time.Millisecond):
		}
	}
	return nil
}

// disturbances returns what happens to a healthy installation in the round.
func (l *lasting) disturbances() []func(context.Context) error {
	s := l.service(healthyService)
	deploy := func(ctx context.Context) error { return l.roll(ctx, s) }
	kill := func(ctx context.Context) error { return l.restart(ctx, s, 0) }
	refund := func(ctx context.Context) error { return l.commit(ctx, "refund", "0", "{}") } // the newcomer's first event
	switch {
	case l.fault.NoRelay:
		return nil
	case l.fault.healthy():
		return []func(context.Context) error{deploy, l.killStreamLeader, kill, l.rollRelays, refund}
	}
	return []func(context.Context) error{deploy, kill} // the alerts of the others could hide a silence
}

// disturb plays one disturbance after the other, and lets the healthy service catch up after each. They are not sped up,
// so together they would keep that service from working for many minutes of the story.
func (l *lasting) disturb(ctx context.Context) error {
	for _, disturbance := range l.disturbances() {
		if err := pause(ctx, 2*lastingMinute); err != nil {
			return err
		}
		if err := disturbance(ctx); err != nil {
			return err
		}
		if err := l.awaitHealthyService(ctx); err != nil {
			return err
		}
	}
	return nil
}

// awaitHealthyService waits until the healthy service has handled the events that are committed by now.
func (l *lasting) awaitHealthyService(ctx context.Context) error {
	const caughtUp = `SELECT NOT EXISTS (SELECT id FROM outbox WHERE created_at <= $1
		EXCEPT SELECT event_id FROM effects WHERE service = $2)`
	now := time.Now()
	return sandbox.Until(ctx, time.Minute, "the healthy service has caught up", func() (done bool, err error) {
		err = l.db.QueryRow(ctx, caughtUp, now, healthyService).Scan(&done)
		return done, errors.Join(err, pause(ctx, 100*time.Millisecond))
	})
}

// killStreamLeader kills the NATS server that leads the stream, and starts it again once another one leads.
func (l *lasting) killStreamLeader(ctx context.Context) error {
	leader, err := l.awaitStreamLeader(ctx, nil)
	if err != nil {
		return err
	}
	l.diary.Info("a NATS server gets SIGKILL", "server", leader.Name())
	if err := leader.Kill(); err != nil {
		return err
	}
	if _, err := l.awaitStreamLeader(ctx, leader); err != nil {
		return err
	}
	return leader.Start(ctx)
}

// awaitStreamLeader returns the server that leads the stream, as soon as that is not the former one.
func (l *lasting) awaitStreamLeader(ctx context.Context, former *sandbox.NATSProcess) (leader *sandbox.NATSProcess, err error) {
	find := func(s jetstream.Stream) error {
		for _, n := range l.broker.nodes {
			if n != former && n.Name() == s.CachedInfo().Cluster.Leader {
				leader = n
				return nil
			}
		}
		return errors.New("no other server leads")
	}
	err = persist(ctx, "the stream has a leader", func() error { return l.withStream(ctx, find) })
	return leader, err
}

func (l *lasting) rollRelays(ctx context.Context) error {
	for _, relay := range l.relays {
		l.diary.Info("a relay gets SIGTERM", "relay", relay.name)
		if err := relay.stop(ctx); err != nil {
			return err
		}
		if err := relay.start(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (l *lasting) awaitHistory(ctx context.Context) error {
	stored := func(s jetstream.Stream) error {
		if s.CachedInfo().State.Msgs == 0 {
			return errors.New("the stream is empty")
		}
		return nil
	}
	return persist(ctx, "the history is stored", func() error { return l.withStream(ctx, stored) })
}

func (l *lasting) service(name string) *service {
	return l.services[slices.Index(l.names(), name)]
}
