//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// The subjects of the preloaded rows and of the writer's.
const (
	oldSubject  = "outbox.old"
	liveSubject = "outbox.live"
)

// startRelays starts NATS, sets the outbox up, and starts two relays and a consumer.
func (r *run) startRelays(ctx context.Context) error {
	broker, err := sandbox.StartNATS(ctx, sandbox.NATSConfig{})
	if err != nil {
		return err
	}
	r.closers = append(r.closers, broker.Close)
	relay := func(args string) sandbox.ProcessConfig {
		return sandbox.ProcessConfig{Path: r.relay, Args: strings.Fields(args), Env: []string{
			roleEnv + "=relay", "RELAY_ON_SLOT_LOST=repair", "NATS_URL=" + broker.URL(),
			"RELAY_DATABASE_URL=postgres://relay@" + r.primary.addr + "," + r.standby.addr + "/shop?sslmode=disable",
		}}
	}
	setup := "setup"
	if r.setup.failoverSlots {
		setup += " --failover"
	}
	p, err := sandbox.StartProcess(ctx, relay(setup))
	if err != nil {
		return err
	}
	if code, err := p.Wait(ctx); err != nil || code != 0 {
		return errors.Join(fmt.Errorf("relay %s: %s", setup, p.Tail()), err, p.Close())
	}
	for _, name := range []string{"relay1", "relay2"} {
		addr, err := sandbox.FreeAddr(ctx)
		if err != nil {
			return err
		}
		r.relays = append(r.relays, addr)
		if err := r.spawn(ctx, name, relay("run --listen "+addr)); err != nil {
			return err
		}
	}
	return r.consume(ctx, broker.URL())
}

func (r *run) consume(ctx context.Context, url string) error {
	nc, err := nats.Connect(url)
	if err != nil {
		return err
	}
	r.closers = append(r.closers, func() error { nc.Close(); return nil })
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(patience))
	if err != nil {
		return err
	}
	if r.stream, err = js.Stream(ctx, "OUTBOX"); err != nil {
		return err
	}
	config := r.stream.CachedInfo().Config
	config.Duplicates = 100 * time.Millisecond // the minimum, so that JetStream cannot hide a resend
	if _, err := js.UpdateStream(ctx, config); err != nil {
		return err
	}
	consumer, err := r.stream.OrderedConsumer(ctx, jetstream.OrderedConsumerConfig{FilterSubjects: []string{liveSubject}})
	if err != nil {
		return err
	}
	consuming, err := consumer.Consume(func(m jetstream.Msg) { r.ledger.received(m.Headers().Get(jetstream.MsgIDHeader)) })
	if err != nil {
		return err
	}
	r.closers = append(r.closers, func() error { consuming.Stop(); return nil })
	return nil
}

func (r *run) stored(ctx context.Context, subject string) (int, error) {
	info, err := r.stream.Info(ctx, jetstream.WithSubjectFilter(subject))
	if err != nil {
		return 0, err
	}
	return int(info.State.Subjects[subject]), nil
}

// preload fills the table through relay, so that the rows are delivered and audited as in production.
func (r *run) preload(ctx context.Context) error {
	if r.rows == 0 {
		return nil
	}
	const batch = 20_000
	for done := 0; done < r.rows; done += batch {
		sql := fmt.Sprintf(`INSERT INTO outbox (id, topic, payload)
			SELECT lpad(to_hex(n), 32, '0')::uuid, 'old', '{}' FROM generate_series(%d, %d) n`, done+1, min(done+batch, r.rows))
		if err := r.primary.query(ctx, "shop", sql); err != nil {
			return err
		}
	}
	loaded := time.Now()
	err := await(ctx, "the preloaded rows are delivered", func() (bool, error) {
		n, err := r.stored(ctx, oldSubject)
		return n >= r.rows, err
	})
	if err != nil {
		return err
	}
	if err := r.primary.query(ctx, "shop", "VACUUM ANALYZE"); err != nil {
		return err
	}
	if err := r.primary.query(ctx, "shop", "CHECKPOINT"); err != nil {
		return err
	}
	return r.awaitRelay(ctx, "the audit has verified the preloaded rows", "/metrics", func(metrics string) bool {
		_, value, _ := strings.Cut(metrics, "\nrelay_verified_timestamp_seconds ")
		var verified float64
		_, err := fmt.Sscan(value, &verified)
		return err == nil && verified >= float64(loaded.Unix())
	})
}

// count compares table, stream and ledger, once the writer has stopped and the slot has confirmed its last commit.
func (r *run) count(ctx context.Context) error {
	var table []string
	var lsn string
	err := r.primary.query(ctx, "shop", "SELECT array_agg(id::text), pg_current_wal_flush_lsn()::text FROM outbox WHERE topic = 'live'", &table, &lsn)
	if err != nil {
		return err
	}
	err = r.primary.await(ctx, "has the last confirmation",
		"SELECT confirmed_flush_lsn >= '"+lsn+"' FROM pg_replication_slots WHERE slot_name = 'outbox_relay'")
	if err != nil {
		return err
	}
	var t tally
	err = await(ctx, "the consumer has read the stream", func() (bool, error) {
		n, err := r.stored(ctx, liveSubject)
		t = r.ledger.compare(table)
		return err == nil && t.messages == n, err
	})
	if err != nil {
		return err
	}
	old, err := r.stored(ctx, oldSubject)
	if err != nil {
		return err
	}
	t.duplicated += old - r.rows
	r.tally = &t
	return t.err()
}
