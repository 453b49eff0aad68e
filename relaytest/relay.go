package relaytest

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/pipeline"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/stream"
)

const (
	timeout      = 2 * time.Minute // of the set-up, of each wait, and of the clean-up
	pollInterval = 20 * time.Millisecond
)

// Relay is a pipeline that runs until its test ends. It is not safe for concurrent use.
type Relay struct {
	postgres servers.Config
	js       jetstream.JetStream
	slot     string // also the publication's name
	stream   string
	read     uint64 // the last sequence that Published has returned

	running context.Context // its cause is the error of Run
}

// Start sets up a pipeline and runs it until the test ends. It publishes the events that commit after Start has
// returned. Creating the slot waits for all open write transactions on the server, so call Start before the test begins
// one.
//
// Slot and Publication of cfg are replaced by a unique name that begins with relaytest_, and the stream must not exist.
// All three are removed when the test ends; the outbox table and the schema relay_state stay. Parallel tests each need
// their own database, Stream and Subject. Without cfg.Log, warnings go to the test's output.
//
// If the test is killed, PostgreSQL drops slot and publication by itself, and the next Start with that Stream replaces
// the stream.
func Start(t testing.TB, cfg pipeline.Config) *Relay {
	t.Helper()
	r := &Relay{slot: namePrefix + strings.ToLower(rand.Text()), stream: cmp.Or(cfg.Stream, publisher.DefaultStream)}
	cfg.Slot = r.slot
	cfg.Publication = r.slot
	cfg.Stream = r.stream
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn}))
	}
	p, err := pipeline.New(cfg)
	must(t, "configure the pipeline", err)
	r.postgres = servers.Config{DatabaseURL: cfg.DatabaseURL, DatabaseGiven: true, BeforeConnect: cfg.BeforeConnect}
	r.postgres.Database, err = servers.ParseDatabase(cfg.DatabaseURL)
	must(t, "read DatabaseURL", err)

	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	r.js = connect(ctx, t, cfg.NATS)
	r.reserveSlot(ctx, t)
	must(t, "create stream "+r.stream, r.freeStream(ctx))
	t.Cleanup(func() { must(t, "remove slot, publication and stream", r.remove(context.WithoutCancel(ctx))) })
	must(t, "set up the pipeline", p.Setup(ctx))
	must(t, "mark the stream", r.reserveStream(ctx, cfg.NATS))
	r.run(t, p)
	return r
}

// run runs the pipeline until the test ends. A clean-up waits for it, and reports its error unless the test has failed
// already.
func (r *Relay) run(t testing.TB, p *pipeline.Pipeline) {
	t.Helper()
	// running ends when Run has returned. Its cause is the error of Run, or context.Canceled for nil.
	running, ended := context.WithCancelCause(context.WithoutCancel(t.Context()))
	r.running = running
	go func() { ended(p.Run(t.Context())) }()
	t.Cleanup(func() {
		<-running.Done()
		if err := context.Cause(running); !errors.Is(err, context.Canceled) && !t.Failed() {
			must(t, "run the pipeline", err)
		}
	})
}

// connect returns JetStream on a connection to NATS that lasts until the test ends.
func connect(ctx context.Context, t testing.TB, cfg stream.ConnConfig) (js jetstream.JetStream) {
	t.Helper()
	cfg, err := cfg.Resolve()
	must(t, "configure NATS", err)
	// The connection never reconnects. With relay's frequent pings, it might not outlast a pause at a breakpoint.
	nc, err := stream.Dial(ctx, cfg, nats.PingInterval(nats.DefaultPingInterval))
	must(t, "connect to NATS", err)
	t.Cleanup(nc.Close)
	js, err = servers.Config{NATS: cfg}.JetStream(nc)
	must(t, "connect to JetStream", err)
	return js
}

// Published waits until every event that committed before the call is in the stream. It returns the messages since the
// last call, in commit order. It fails the test after two minutes, or as soon as the pipeline halts.
func (r *Relay) Published(t testing.TB) []inbox.Message {
	t.Helper()
	ctx, cancel := context.WithTimeout(r.running, timeout)
	defer cancel()
	err := r.postgres.WithPostgres(ctx, r.awaitConfirmed)
	must(t, "wait until the outbox is published", cmp.Or(context.Cause(ctx), err))
	s, err := r.js.Stream(ctx, r.stream)
	must(t, "read the stream", err)
	var messages []inbox.Message
	for {
		raw, err := s.GetMsg(ctx, r.read+1, jetstream.WithGetMsgSubject(">"))
		if errors.Is(err, jetstream.ErrMsgNotFound) {
			return messages
		}
		must(t, "read the stream", err)
		messages = append(messages, r.message(raw))
		r.read = raw.Sequence
	}
}

// awaitConfirmed waits until the slot has confirmed all WAL that was written before the call.
func (r *Relay) awaitConfirmed(ctx context.Context, conn *pgx.Conn) error {
	// The transaction id makes this a commit, which PostgreSQL flushes together with all WAL before it.
	var end string
	if err := conn.QueryRow(ctx, `SELECT pg_current_wal_insert_lsn()::text FROM pg_current_xact_id()`).Scan(&end); err != nil {
		return err
	}
	return poll(ctx, conn, `SELECT confirmed_flush_lsn >= $2::text::pg_lsn FROM pg_replication_slots WHERE slot_name = $1`, r.slot, end)
}

// message returns a message of the stream as the inbox would pass it to a handler.
func (r *Relay) message(raw *jetstream.RawStreamMsg) inbox.Message {
	h := raw.Header
	m := inbox.Message{
		ID: h.Get(outbox.HeaderMsgID), AggregateID: h.Get(outbox.HeaderAggregateID), Position: h.Get(outbox.HeaderPosition),
		Subject: raw.Subject, Header: h, Data: raw.Data, Stream: r.stream, StreamSequence: raw.Sequence,
	}
	m.Sequence, _ = strconv.ParseInt(h.Get(outbox.HeaderSequence), 10, 64) // absent: 0
	m.CommittedAt, _ = time.Parse(time.RFC3339Nano, h.Get(outbox.HeaderCommittedAt))
	return m
}

// remove deletes the test's stream, its slot, once no walsender holds it, and its publication, which has the slot's
// name. Any of them may be missing, after a set-up that failed halfway.
func (r *Relay) remove(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := r.js.DeleteStream(ctx, r.stream)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		err = nil
	}
	return errors.Join(err, r.postgres.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		const slot = ` FROM pg_replication_slots WHERE slot_name = $1`
		if err := poll(ctx, conn, `SELECT count(active_pid) = 0`+slot, r.slot); err != nil {
			return err
		}
		if _, err := conn.Exec(ctx, `SELECT pg_drop_replication_slot(slot_name)`+slot, r.slot); err != nil {
			return err
		}
		_, err := conn.Exec(ctx, `DROP PUBLICATION IF EXISTS `+r.slot)
		return err
	}))
}

// poll repeats a query until it returns true.
func poll(ctx context.Context, conn *pgx.Conn, query string, args ...any) error {
	for {
		var done bool
		if err := conn.QueryRow(ctx, query, args...).Scan(&done); done || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(pollInterval):
		}
	}
}

func must(t testing.TB, doing string, err error) {
	t.Helper()
	if err == nil {
		return
	}
	if fix := finding.Fix(err); fix != "" {
		err = fmt.Errorf("%w\ntry: %s", err, fix)
	}
	t.Fatalf("relaytest: %s: %v", doing, err)
}
