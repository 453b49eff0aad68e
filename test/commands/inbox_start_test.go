package commands

import (
	"context"
	"encoding/json"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/sandbox"
)

// unjudged is what verify says about the messages and consumers that it does not judge.
type unjudged struct {
	Consumers []struct {
		BeforeStart       uint64   `json:"before_start"`
		MissingPartitions []string `json:"missing_partitions"`
	}
	Gone []string `json:"consumers_gone"`
}

func (b *billing) unjudged() (answer unjudged) {
	b.t.Helper()
	b.check(json.Unmarshal([]byte(b.must("verify --effects --json").stdout), &answer))
	return answer
}

func (b *billing) awaitStored(messages uint64) {
	b.t.Helper()
	sandbox.WaitFor(b.t, time.Minute, "the events are stored", func() (bool, error) {
		s, err := b.js().Stream(b.t.Context(), b.stream)
		return err == nil && s.CachedInfo().State.Msgs == messages, err
	})
}

// recreate replaces the JetStream consumer, as an operator or an earlier release would.
func (b *billing) recreate(cfg jetstream.ConsumerConfig) {
	b.t.Helper()
	b.check(b.js().DeleteConsumer(b.t.Context(), b.stream, cfg.Durable))
	var err error
	b.consumer, err = b.js().CreateConsumer(b.t.Context(), b.stream, cfg)
	b.check(err)
}

func TestVerifyCountsMessagesBeforeTheStart(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	cfg := inbox.ConsumerConfig("billing")
	b := newBilling(newWorld(t), sandbox.Database(t), cfg)
	b.startRelay()
	b.exec(threeEvents)
	b.awaitStored(3)
	_, err := b.pool.Exec(t.Context(), `INSERT INTO inbox_horizons VALUES ('billing')`)
	b.check(err)
	for _, start := range []jetstream.ConsumerConfig{
		{DeliverPolicy: jetstream.DeliverNewPolicy},
		{DeliverPolicy: jetstream.DeliverLastPolicy},
		{DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 100},
		{DeliverPolicy: jetstream.DeliverByStartTimePolicy, OptStartTime: new(time.Now().Add(time.Hour))},
	} {
		start.Durable = cfg.Durable
		b.recreate(start)
		if n := b.unjudged().Consumers[0].BeforeStart; n != 3 {
			t.Errorf("%s: before_start is %d", start.DeliverPolicy, n)
		}
	}
	if got := b.must("verify --effects").stdout; !strings.Contains(got, "3  before_start") {
		t.Error(got)
	}
}

// serveNew runs a service without history until its JetStream consumer exists, and returns its stop.
func (b *billing) serveNew(database string) (stop func()) {
	b.t.Helper()
	broker := b.js().Conn().ConnectedUrl()
	ctx, cancel := context.WithCancel(sandbox.Patient(b.t))
	var running sync.WaitGroup
	b.t.Cleanup(running.Wait)
	running.Go(func() {
		err := inbox.Serve(ctx, inbox.Service{
			Name: b.name, Stream: b.stream, DatabaseURL: database, NATSURL: broker,
			Config:            inbox.Config{Log: sandbox.Logger(b.t)},
			ConfigureConsumer: func(c *jetstream.ConsumerConfig) { c.DeliverPolicy = jetstream.DeliverNewPolicy },
			Handle: func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
				_, err := tx.Exec(ctx, `INSERT INTO effects VALUES ($1)`, m.ID)
				return err
			},
		})
		if err != nil {
			b.t.Error(err)
		}
	})
	sandbox.WaitFor(b.t, time.Minute, "the service asks for messages", func() (bool, error) {
		info, err := b.consumer.Info(b.t.Context())
		return err == nil && info.NumWaiting > 0, err
	})
	return func() { cancel(); running.Wait() }
}

// A replica of release 0.8.0 recreates the consumer at "new", and so skips the backlog. verify judges from the recorded
// start, and finds that. The manual's statement skips a backlog on purpose.
func TestVerifyJudgesFromTheRecordedStart(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	cfg := inbox.ConsumerConfig("billing")
	cfg.DeliverPolicy = jetstream.DeliverNewPolicy
	b := newBilling(w, w.database, cfg)
	b.startRelay()
	b.serveNew(w.database)()
	b.exec(threeEvents)
	b.awaitStored(3)
	b.recreate(cfg)
	b.serveNew(w.database)() // it records the new consumer's filter, as that replica would
	b.expect("", exitVerdict, effectCounts{effects.Lost: 3})
	b.redeliver("3 lost events")
	stop := b.serveNew(w.database)
	b.expect("", exitOK, effectCounts{effects.Handled: 3})
	stop()

	b.exec(threeEvents)
	b.awaitStored(6)
	watcher := b.startWatcher("--listen=127.0.0.1:0")
	watcher.expectNoLoss(b.name)
	b.check(b.js().DeleteConsumer(t.Context(), b.stream, b.name))
	b.exec(b.statementOf("operating-consumers.md", "DELETE FROM inbox_consumers"))
	b.serveNew(w.database)
	b.exec(threeEvents)
	b.awaitStored(9)
	b.expect("", exitOK, effectCounts{effects.Handled: 3})
	b.expectOnce(6)
	watcher.expectNoLoss(b.name)
	if n := b.unjudged().Consumers[0].BeforeStart; n != 6 {
		t.Errorf("before_start is %d, want 6", n)
	}
}

func TestVerifyNamesConsumersThatAreGone(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	const retired = `it's; a \ service`
	b.exec(`INSERT INTO inbox_consumers VALUES ($1, 'mail', $2), ($1, $2 || ' start', $2), ($1, 'renamed start', 'renamed')`, b.stream, retired)
	if got := relay(t, w.env, "verify --effects"); got.code != exitFailed || !strings.Contains(got.stderr, retired+" is gone") {
		t.Errorf("as the only service: %+v", got)
	}

	s, err := w.js().Stream(t.Context(), w.stream)
	b.check(err)
	_, err = inbox.CreatePartitions(t.Context(), s, inbox.ConsumerConfig("archive"), "elsewhere.{partition:4}.{topic}")
	b.check(err)
	b.exec(`INSERT INTO inbox_consumers SELECT $1, 'archive-' || n, 'archive' FROM generate_series(0, 3) n`, b.stream)
	b.check(s.DeleteConsumer(t.Context(), "archive-0"))
	b.check(s.DeleteConsumer(t.Context(), "archive-3"))
	got := b.unjudged()
	if !slices.Equal(got.Gone, []string{retired}) || !slices.Equal(got.Consumers[0].MissingPartitions, []string{"archive-0", "archive-3"}) {
		t.Errorf("%+v", got)
	}

	text := b.must("verify --effects").stdout
	if !strings.Contains(text, "no JetStream consumer: archive-0, archive-3") {
		t.Error(text)
	}
	b.exec(regexp.MustCompile(`DELETE FROM .*`).FindString(text))
	if gone := b.unjudged().Gone; len(gone) > 0 {
		t.Errorf("after the printed statement, %q is gone", gone)
	}
}

// The role may read every column but the payload.
func TestInboxDeadReadsNoPayload(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	role := sandbox.Name(t)
	w.exec(inbox.DDL() + `INSERT INTO inbox_dead VALUES ('billing', 'e1', 'OUTBOX', 1, 'outbox.order', '{}', '', 'out of stock', 20);
		CREATE ROLE ` + role + ` LOGIN PASSWORD 'secret';
		GRANT SELECT (consumer, event_id, stream, stream_sequence, subject, headers, reason, attempts, failed_at) ON inbox_dead TO ` + role)
	address, err := url.Parse(w.database)
	if err != nil {
		t.Fatal(err)
	}
	address.User = url.UserPassword(role, "secret")
	if got := w.must("inbox dead --inbox-url " + address.String()); !strings.Contains(got.stdout, "out of stock") {
		t.Errorf("%+v", got)
	}
}
