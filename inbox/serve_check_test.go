package inbox

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// For each setting, Serve refuses to create a consumer exactly if Run refuses the one that JetStream makes of it.
func TestServeRefusesBeforeItCreates(t *testing.T) {
	t.Parallel()
	type config = jetstream.ConsumerConfig
	m := openUndeployed(t)
	for name, c := range map[string]struct {
		change  func(*config)
		refused bool
	}{
		"MaxDeliver":            {func(c *config) { c.MaxDeliver = 5 }, true},
		"default MaxDeliver":    {func(c *config) { c.MaxDeliver = 0 }, false},
		"AckAll":                {func(c *config) { c.AckPolicy = jetstream.AckAllPolicy }, true},
		"InactiveThreshold":     {func(c *config) { c.InactiveThreshold = time.Hour }, true},
		"no MaxAckPending":      {func(c *config) { c.MaxAckPending = -1 }, true},
		"default MaxAckPending": {func(c *config) { c.MaxAckPending = 0 }, false},
		"MaxRequestExpires":     {func(c *config) { c.MaxRequestExpires = time.Millisecond }, true},
		"short PinnedTTL":       {func(c *config) { c.PinnedTTL = time.Second }, true},
		"default PinnedTTL":     {func(c *config) { c.PinnedTTL = 0 }, false},
		"no pin":                {unpin, true},
		"no pin, one at a time": {func(c *config) { unpin(c); c.MaxAckPending = 1 }, false},
	} {
		t.Log(name)
		s := Service{ConfigureConsumer: c.change}
		if c.refused {
			if err := m.refused(s); !errors.Is(err, ErrConsumer) {
				t.Errorf("%s: %v", name, err)
			}
			m.expectRunRefuses(c.change)
		} else {
			m.must(m.deploy(s).stop())
		}
		m.deleteConsumers()
	}
}

func unpin(c *jetstream.ConsumerConfig) {
	c.PriorityPolicy = jetstream.PriorityPolicyNone
	c.PriorityGroups = nil
	c.PinnedTTL = 0
}

func (m *consumerWorld) expectRunRefuses(change func(*jetstream.ConsumerConfig)) {
	m.t.Helper()
	cfg := ConsumerConfig(m.name)
	change(&cfg)
	consumer, err := m.stream.CreateOrUpdateConsumer(m.t.Context(), cfg)
	m.must(err)
	ctx, cancel := context.WithTimeout(m.t.Context(), limit)
	defer cancel()
	if err := Run(ctx, Config{Consumer: consumer, DB: m.pool, Name: m.name, Handle: effect}); !errors.Is(err, ErrConsumer) {
		m.t.Errorf("Run returns %v", err)
	}
}

func TestServeRefusesWhatTheStreamWouldAdd(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openUndeployed(t)
	m.changeStream(func(c *jetstream.StreamConfig) { c.ConsumerLimits.InactiveThreshold = time.Hour })
	if err := m.refused(Service{}); !strings.Contains(err.Error(), "inactive_threshold") {
		t.Error(err)
	}
}

// The wanted settings do not matter while the consumer exists, because it keeps its own.
func TestServeAcceptsBadSettingsBesideAGoodConsumer(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	openConsumerWorld(t).deploy(Service{ConfigureConsumer: func(c *jetstream.ConsumerConfig) { c.MaxDeliver = 5 }})
}

func TestServeWarnsOfLikelyMistakes(t *testing.T) {
	t.Parallel()
	m := openUndeployed(t)
	r := m.deploy(Service{
		Handlers: m.handlers("order*", "user.*"), Config: Config{Timeout: 30, MaxPause: 60},
		ConfigureConsumer: func(c *jetstream.ConsumerConfig) { c.AckWait = 5 },
	})
	for _, text := range []string{"setting=Timeout", "setting=MaxPause", `setting="AckWait`, "whole token"} {
		if n := r.log.count(text); n != 1 {
			t.Errorf("%d lines have %s", n, text)
		}
	}
	m.untilRows("inbox_consumers", 1)
	sandbox.WaitFor(t, limit, "the replica asks for messages", func() (bool, error) {
		consumer, err := m.stream.Consumer(t.Context(), m.name)
		return err == nil && consumer.CachedInfo().NumWaiting > 0, err
	})
}
