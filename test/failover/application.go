//go:build linux

package main

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/test/setups"
)

const (
	shortAge   = 5 * time.Second // of messages under a short max_age, and of rows that the application deletes
	choreEvery = 2 * time.Second
	// updateAge is so short that rows are updated between their delivery and the repair, however fast the machine is.
	updateAge = 500 * time.Millisecond

	// applicationSQL creates the application's own record of its events, which outlasts their rows.
	applicationSQL = "CREATE SEQUENCE aggregate_version; CREATE TABLE written (id text, token text, at timestamptz DEFAULT now())"
)

// olderThan returns the WHERE clause for the rows of an age.
func olderThan(age time.Duration) string {
	return fmt.Sprintf(" WHERE (id::text, payload ->> 'token') IN (SELECT id, token FROM written WHERE at < now() - interval '%d ms')", age.Milliseconds())
}

// removesMessages reports whether the stream may lack a delivered message, so that only its window prevents a duplicate.
func removesMessages(s setups.Setup) bool {
	return s.Has(setups.ShortMaxAge, setups.WorkQueue, setups.Interest)
}

// mustHeal reports whether docs/repair.md guarantees that a failover needs no operator and loses nothing.
func mustHeal(s setups.Setup) bool {
	fullRecord := s.Has(setups.Kept, setups.Retention, setups.Pruned, setups.Updated) && !s.Has(setups.NoState)
	return fullRecord && s.Has(setups.RandomUUID)
}

// window returns the stream's duplicate window, which is also the age for relay's retention.
func (r *run) window() time.Duration {
	switch {
	case r.drawn.Has(setups.ShortMaxAge):
		return r.maxAge()
	case removesMessages(r.drawn) && r.brief:
		return 10 * time.Second
	case removesMessages(r.drawn):
		return time.Minute
	}
	return 100 * time.Millisecond // the minimum, so that JetStream cannot hide a resend
}

func (r *run) maxAge() time.Duration {
	if r.brief {
		return 2 * time.Second
	}
	return shortAge
}

// doChores does what the set-up has the application do besides writing, until ctx ends. The faults make chores fail.
func (r *run) doChores(ctx context.Context, nodes []*node) {
	onPrimary := func(sql string) {
		for _, n := range nodes {
			brief, cancel := context.WithTimeout(ctx, writeLimit)
			_ = n.query(brief, "shop", sql)
			cancel()
		}
	}
	every := choreEvery
	if r.drawn.Has(setups.Updated) {
		every = updateAge
	}
	for pause(ctx, every) == nil {
		switch {
		case r.drawn.Has(setups.CleanupJob):
			onPrimary("DELETE FROM outbox" + olderThan(shortAge))
		case r.drawn.Has(setups.Updated):
			onPrimary(`UPDATE outbox SET payload = payload || '{"seen": true}'` + olderThan(updateAge) + " AND NOT payload ? 'seen'")
		case r.drawn.Has(setups.Pruned):
			_, _, _ = r.execute(ctx, "outbox prune --wait 2s --older-than "+r.window().String())
		}
		if r.drawn.Has(setups.Shared) {
			_ = r.js.Conn().Publish(setups.ForeignSubject, nil)
		}
	}
}

// work acks every message, which removes it from a work queue or an interest stream.
func (r *run) work(ctx context.Context) error {
	if !r.drawn.Has(setups.WorkQueue, setups.Interest) {
		return nil
	}
	consumer, err := r.stream.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "worker"})
	if err != nil {
		return err
	}
	consuming, err := consumer.Consume(func(m jetstream.Msg) { _ = m.Ack() }) // it is redelivered otherwise
	if err == nil {
		r.closers = append(r.closers, func() error { consuming.Stop(); return nil })
	}
	return err
}
