package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

const (
	database      = "oracle"
	stepsPerRound = 18
	patience      = time.Minute            // for anything that should happen at once
	window        = 100 * time.Millisecond // the least duplicate window of JetStream, and so the least age for prune
)

// round is one independent experiment. Like a testing.T, it holds its context and unwinds at its first failure.
type round struct {
	options
	record
	ctx   context.Context
	began time.Time
	rand  *rand.Rand
	log   strings.Builder

	pg         *sandbox.Postgres
	conn       *pgx.Conn
	natsURL    string
	js         jetstream.JetStream
	stream     jetstream.Stream
	subscriber *nats.Subscription
	leader     *sandbox.Process

	now       string // SQL for the application's idea of the present
	backup    backup
	damaged   bool // the system is not healthy
	stateLost bool // state was erased or restored at some time
	forgetful bool // commands omit the flags of the set-up
}

// abort is the panic that ends a round.
type abort struct{ err error }

func must(err error) {
	if err != nil {
		panic(abort{err})
	}
}

func get[T any](value T, err error) T {
	must(err)
	return value
}

func (r *round) play() (err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case abort:
			err = p.err
			if r.leader != nil {
				r.logf("the last relay's log:\n%s", r.leader.Tail())
			}
		default:
			panic(p)
		}
	}()
	broker := get(sandbox.StartNATS(r.ctx, sandbox.NATSConfig{}))
	defer func() { must(broker.Close()) }()
	r.natsURL = broker.URL()
	nc := get(nats.Connect(r.natsURL, nats.Timeout(patience)))
	defer nc.Close()
	must(r.pg.DropDatabase(r.ctx, database))
	must(r.pg.CreateDatabase(r.ctx, database))
	r.connect()
	defer func() { _ = r.conn.Close(r.ctx) }()
	defer r.kill()

	r.rand = rand.New(rand.NewPCG(r.seed, 0))
	r.createStream(nc)
	r.createOutbox()
	if r.script != nil {
		r.script(r)
		return nil
	}
	for i, s := range r.plan() {
		if slices.Contains(r.without, s.name) {
			continue
		}
		// Each step has its own generator, so that neither timing nor --without changes the later steps.
		r.rand = rand.New(rand.NewPCG(r.seed, uint64(i)+1))
		r.logf("== %s", s.name)
		r.damaged = r.damaged || s.damage
		s.do(r)
		r.checkNoLoss()
	}
	return nil
}

func (r *round) createStream(nc *nats.Conn) {
	r.js, r.subscriber = get(jetstream.New(nc, jetstream.WithDefaultTimeout(patience))), get(nc.SubscribeSync("stored.>"))
	cfg := jetstream.StreamConfig{
		Name: "OUTBOX", Subjects: []string{"outbox.>"}, Duplicates: window, AllowBatchPublish: r.oneIn(2),
		RePublish: &jetstream.RePublish{Source: "outbox.>", Destination: "stored.>"},
	}
	if r.oneIn(5) {
		cfg.Retention = pick(r, jetstream.WorkQueuePolicy, jetstream.InterestPolicy)
	}
	r.logf("stream: %s, batches %t", cfg.Retention, cfg.AllowBatchPublish)
	r.stream = get(r.js.CreateStream(r.ctx, cfg))
	get(r.stream.CreateConsumer(r.ctx, jetstream.ConsumerConfig{Durable: "worker"}))
	if r.oneIn(3) {
		r.changeLimits()
	}
}

func (r *round) createOutbox() {
	timeType := "timestamptz"
	r.now = "now()"
	if r.oneIn(3) {
		timeType, r.now = "timestamp(3)", "(now() AT TIME ZONE 'utc')"
		r.exec("ALTER DATABASE " + database + " SET timezone = " + pick(r, "'Asia/Tokyo'", "'America/New_York'"))
	}
	r.exec("CREATE TABLE outbox (id uuid PRIMARY KEY, n int, topic text NOT NULL, payload jsonb NOT NULL, created_at " + timeType + ")")
	if r.oneIn(4) {
		r.write()
		r.earlier = len(r.events)
	}
	if code, _ := r.shell("relay slot create"); code != 0 {
		must(fmt.Errorf("slot create exits %d", code))
	}
	r.start()
	r.write()
	r.catchUp()
	r.backUpState()
}

func (r *round) connect() { r.conn = get(pgx.Connect(r.ctx, r.pg.URL(database))) }

func (r *round) exec(sql string) {
	r.logf("%.300s", sql)
	get(r.conn.Exec(r.ctx, sql))
}

func column[T any](r *round, sql string, args ...any) []T {
	return get(pgx.CollectRows(get(r.conn.Query(r.ctx, sql, args...)), pgx.RowTo[T]))
}

func (r *round) streamInfo() *jetstream.StreamInfo { return get(r.stream.Info(r.ctx)) }

func (r *round) await(what string, done func() bool) {
	must(sandbox.Until(r.ctx, patience, what, func() (bool, error) { return done(), nil }))
}

func (r *round) logf(format string, args ...any) {
	text := strings.ReplaceAll(strings.TrimSpace(fmt.Sprintf(format, args...)), "\n", "\n\t\t")
	fmt.Fprintf(&r.log, "%7.2f %s\n", time.Since(r.began).Seconds(), text)
}

func (r *round) oneIn(n int) bool { return r.script == nil && r.rand.IntN(n) == 0 }

func pick[T any](r *round, choices ...T) T {
	if r.script != nil {
		return choices[0]
	}
	return choices[r.rand.IntN(len(choices))]
}
