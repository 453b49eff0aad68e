package main

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// These are an operator's changes to the stream in an aging round.

// deployAges changes the ages while the services are stopped.
func (m *market) deployAges(ctx context.Context, maxAge time.Duration) error {
	if err := m.stopReplicas(m.services...); err != nil {
		return err
	}
	if err := m.setAges(ctx, maxAge); err != nil {
		return err
	}
	// A check that is under way could otherwise compare the stream from before the change with the first prune after it.
	if err := m.awaitCheck(ctx, "the watcher has seen the new max age", 0); err != nil {
		return err
	}
	return m.startReplicas(ctx, m.services...)
}

// setAges gives the stream a max age, and the services, for their next start, the lowest age that Serve then allows.
func (m *market) setAges(ctx context.Context, maxAge time.Duration) error {
	for _, s := range m.services {
		s.PruneOlderThan = maxAge + pruneMargin
	}
	return m.withJetStream(ctx, func(js jetstream.JetStream) error {
		stream, err := js.Stream(ctx, streamName)
		if err != nil {
			return err
		}
		config := stream.CachedInfo().Config
		config.MaxAge = maxAge
		config.Duplicates = shortestAge // it may not exceed the max age, and a repair after a purge waits for its end
		_, err = js.UpdateStream(ctx, config)
		return err
	})
}

// withNewConsumers stops the services, lets remove take their JetStream consumers away, and starts them with long ages.
// It returns when the watcher has checked the consumers that they have created.
func (m *market) withNewConsumers(ctx context.Context, remove task) error {
	if err := m.stopReplicas(m.services...); err != nil {
		return err
	}
	defer m.deletions.begin(allServices)()
	if err := remove(ctx); err != nil {
		return err
	}
	if err := m.setAges(ctx, longAge); err != nil {
		return err
	}
	if err := m.startReplicas(ctx, m.services...); err != nil {
		return err
	}
	return m.awaitCheck(ctx, "the watcher has checked the new consumers", 0)
}

func (m *market) deleteConsumers(ctx context.Context) error {
	return m.withStream(ctx, func(stream jetstream.Stream) error {
		for _, s := range m.services {
			for _, durable := range s.durables() {
				if err := stream.DeleteConsumer(ctx, durable); err != nil {
					return fmt.Errorf("delete %s: %w", durable, err)
				}
			}
		}
		return nil
	})
}

// pauseConsumers stops the deliveries to some services until a time.
func (m *market) pauseConsumers(ctx context.Context, services []*service, until time.Time) error {
	return m.withStream(ctx, func(stream jetstream.Stream) error {
		for _, s := range services {
			for _, durable := range s.durables() {
				if _, err := stream.PauseConsumer(ctx, durable, until); err != nil {
					return fmt.Errorf("pause %s: %w", durable, err)
				}
			}
		}
		return nil
	})
}

// remakeStream deletes the stream, and creates an empty one with the same settings.
func (m *market) remakeStream(ctx context.Context) error {
	return m.withJetStream(ctx, func(js jetstream.JetStream) error {
		stream, err := js.Stream(ctx, streamName)
		if err != nil {
			return err
		}
		if err := js.DeleteStream(ctx, streamName); err != nil {
			return err
		}
		_, err = js.CreateStream(ctx, stream.CachedInfo().Config)
		return err
	})
}
