//go:build linux

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/rig"
	"github.com/relay/relay/test/setups"
)

// The subjects of the preloaded rows and of the writer's.
const (
	oldSubject  = "outbox.old"
	liveSubject = "outbox.live"
)

// lastMessage follows all events, and so shows that the subscriber has had them.
const lastMessage = "end"

const rolePassword = "relay"

// startOutbox starts NATS and a consumer, and sets the outbox up on some hosts.
func (r *run) startOutbox(ctx context.Context, hosts string) error {
	broker, err := sandbox.StartNATS(ctx, sandbox.NATSConfig{})
	if err != nil {
		return err
	}
	r.closers, r.broker = append(r.closers, broker.Close), broker
	r.program = rig.Relay{Path: r.relay, Env: []string{"RELAY_ON_SLOT_LOST=repair", "RELAY_ON_POISON=park", "NATS_URL=" + broker.URL()}}
	r.connectTo(hosts)
	if err := r.subscribe(ctx, broker.URL()); err != nil {
		return err
	}
	if err := r.install(ctx); err != nil {
		return err
	}
	return r.work(ctx)
}

// connectTo sets the hosts of relay's database URL. The last value of a variable counts.
func (r *run) connectTo(hosts string) {
	r.program.Env = append(r.program.Env, "RELAY_DATABASE_URL=postgres://"+setups.Role+":"+rolePassword+"@"+hosts+"/shop?sslmode=disable")
}

func (r *run) runArgs(listen string, more ...string) []string {
	if r.drawn.Has(setups.Retention) {
		more = append(more, "--retention", r.window().String())
	}
	if r.rows > 0 { // the first sweep can meet the preloaded rows, and would take 20 minutes for each million
		more = append(more, "--audit-sweep-rate", "100MB")
	}
	return append([]string{"run", "--listen", listen}, more...)
}

// startRelays starts the outbox and two relays.
func (r *run) startRelays(ctx context.Context) error {
	if err := r.startOutbox(ctx, r.primary.addr+","+r.standby.addr); err != nil {
		return err
	}
	for _, name := range []string{"relay1", "relay2"} {
		addr, err := sandbox.FreeAddr(ctx)
		if err != nil {
			return err
		}
		r.relays = append(r.relays, addr)
		if err := r.spawn(ctx, name, r.program.Command(r.runArgs(addr)...)); err != nil {
			return err
		}
	}
	return nil
}

// execute runs a command of relay to its end. The output is its answer, or else its error.
func (r *run) execute(ctx context.Context, args string) (code int, output string, _ error) {
	a, err := r.program.Run(ctx, patience, strings.Fields(args)...)
	r.commandsGaveWay.Add(int64(strings.Count(a.Stderr, rig.GivingWay)))
	return a.Code, cmp.Or(a.Stdout, a.Stderr), err
}

// install creates the role, the tables and the slot of the drawn set-up.
func (r *run) install(ctx context.Context) error {
	setup := "setup"
	if r.setup.failoverSlots {
		setup += " --failover"
	}
	for _, s := range slices.Concat(r.drawn.TableSteps("shop", rolePassword), []setups.Step{{SQL: applicationSQL}}, r.drawn.SlotSteps(setup)) {
		if s.SQL != "" {
			if err := r.primary.query(ctx, "shop", s.SQL); err != nil {
				return err
			}
			continue
		}
		if s.Superuser {
			s.Relay += " --database-url " + r.primary.url("shop")
		}
		if code, output, err := r.execute(ctx, s.Relay); err != nil || code != 0 {
			return errors.Join(fmt.Errorf("relay %s: %s", s.Relay, output), err)
		}
	}
	return nil
}

// subscribe creates the stream, and has the ledger record each of the writer's events that it stores.
func (r *run) subscribe(ctx context.Context, url string) error {
	nc, err := nats.Connect(url)
	if err != nil {
		return err
	}
	r.closers = append(r.closers, func() error { nc.Close(); return nil })
	if r.js, err = jetstream.New(nc, jetstream.WithDefaultTimeout(patience)); err != nil {
		return err
	}
	config := r.drawn.StreamConfig(r.window(), r.maxAge())
	config.AllowBatchPublish, config.AllowAtomicPublish = true, r.drawn.Has(setups.Shared)
	if r.stream, err = r.js.CreateStream(ctx, config); err != nil {
		return err
	}
	_, err = nc.Subscribe("stored."+liveSubject, func(m *nats.Msg) {
		if string(m.Data) == lastMessage {
			r.drained.Store(true)
			return
		}
		var payload struct{ Token string }
		_ = json.Unmarshal(m.Data, &payload) // other content counts as never committed
		r.ledger.received(m.Header.Get(jetstream.MsgIDHeader) + " " + payload.Token)
	})
	return err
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
			SELECT %s, 'old', jsonb_build_object('filler', repeat('x', 1000)) FROM generate_series(%d, %d) n`, r.drawn.IDSQL("-n"), done+1, min(done+batch, r.rows))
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
		return rig.Metrics(metrics)["relay_verified_timestamp_seconds"] >= float64(loaded.Unix())
	})
}

// drain returns the keys of the application's record, once the writer has stopped, the slot has confirmed its last commit unless
// a relay has refused to go on, and the subscriber has had all events.
func (r *run) drain(ctx context.Context) ([]string, error) {
	var written []string
	var lsn string
	err := r.primary.query(ctx, "shop", "SELECT array_agg("+keySQL+"), pg_current_wal_flush_lsn()::text FROM written", &written, &lsn)
	if err == nil && !r.refused {
		err = r.primary.await(ctx, "has the last confirmation",
			"SELECT confirmed_flush_lsn >= '"+lsn+"' FROM pg_replication_slots WHERE slot_name = 'outbox_relay'")
	}
	if err == nil {
		_, err = r.js.Publish(ctx, liveSubject, []byte(lastMessage))
	}
	if err != nil {
		return nil, err
	}
	return written, await(ctx, "the subscriber has had all events", func() (bool, error) { return r.drained.Load(), nil })
}

// count compares the application's record, the stream and the ledger.
func (r *run) count(ctx context.Context) error {
	written, err := r.drain(ctx)
	if err != nil {
		return err
	}
	old, err := r.stored(ctx, oldSubject)
	if err != nil {
		return err
	}
	t := r.ledger.compare(written)
	t.duplicated += old - r.rows
	r.tally = &t
	if t.lost == 0 {
		return t.excuse(r.drawn, false).err()
	}
	const exitFaulty = 3
	code, output, err := r.execute(ctx, "verify")
	r.say("%d events are undelivered, and verify exits %d:\n%s", t.lost, code, output)
	return errors.Join(err, t.excuse(r.drawn, code == exitFaulty).err())
}
