package app

import (
	"context"
	"encoding/json"
	"maps"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/effects"
	"github.com/relay/relay/internal/sandbox"
)

// verify follows events to the consumer's records, within its filter and from its start. What the database has lost is
// redelivered by the printed command, and takes effect once.
func TestVerifyReachesTheEffect(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exec(inbox.DDL() + `CREATE TABLE effects (event_id text)`)
	w.env = append(w.env, "RELAY_INBOX_URL="+w.database)
	w.startRelay()
	w.exec(`INSERT INTO outbox (id, topic, aggregate_id, payload)
		SELECT ('0192f3a1-7c0e-7b1c-9d4e-00000000000' || n)::uuid, CASE n WHEN 2 THEN 'other' ELSE 'order' END, (n / 8)::text, '{}'
		FROM generate_series(1, 9) n`)
	id := func(n string) string { return "0192f3a1-7c0e-7b1c-9d4e-00000000000" + n }
	cfg := inbox.ConsumerConfig("durable")
	cfg.FilterSubject, cfg.DeliverPolicy, cfg.OptStartSeq = "*.order", jetstream.DeliverByStartSequencePolicy, 2
	consumer, err := w.js().CreateConsumer(t.Context(), w.stream, cfg)
	if err != nil {
		t.Fatal(err)
	}
	if got := relay(t, w.env, "verify --effects"); got.code != exitFailed || !strings.Contains(got.stderr, "no such consumer") {
		t.Errorf("before the service has run: %+v", got)
	}
	pool, err := pgxpool.New(t.Context(), w.database)
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Close()
	serve := func() (stop func()) {
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() {
			err := inbox.Run(ctx, inbox.Config{
				Consumer: consumer, DB: pool, Name: "billing", Hold: true, Log: sandbox.Logger(t),
				Handle: func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
					if m.ID == id("8") {
						return inbox.ErrPermanent
					}
					_, err := tx.Exec(ctx, `INSERT INTO effects VALUES ($1)`, m.ID)
					return err
				},
			})
			if err != nil {
				t.Error(err)
			}
		})
		return func() { cancel(); running.Wait() }
	}
	type counts = map[effects.State]uint64
	expect := func(flags string, code int, want counts) {
		t.Helper()
		sandbox.WaitFor(t, time.Minute, "verify counts", func() (bool, error) {
			got := relay(t, w.env, "verify --effects --json"+flags)
			var answer struct{ Consumers []effects.Balance }
			if json.Unmarshal([]byte(got.stdout), &answer) != nil || len(answer.Consumers) != 1 {
				return false, textError(got.stdout + got.stderr)
			}
			maps.DeleteFunc(answer.Consumers[0].Counts, func(_ effects.State, n uint64) bool { return n == 0 })
			info, err := consumer.Info(t.Context())
			settled := err == nil && info.NumAckPending == 0 && info.NumPending == 0
			return settled && got.code == code && maps.Equal(answer.Consumers[0].Counts, want), textError(got.stdout)
		})
	}
	traces := func(n, want string) {
		t.Helper()
		if got := w.must("trace " + id(n)); !strings.Contains(got.stdout, "durable: "+want) {
			t.Errorf("want %q: %+v", want, got)
		}
	}
	stop := serve()
	expect("", exitOK, counts{effects.Handled: 5, effects.Dead: 1, effects.Waiting: 1})
	traces("3", "handled at 2")
	traces("8", "dead since")
	traces("9", "held behind")
	w.must("inbox discard --consumer billing --event " + id("8"))
	expect("", exitOK, counts{effects.Handled: 6, effects.Discarded: 1})
	traces("8", "discarded at 2")
	stop()

	w.exec(`WITH gone AS (DELETE FROM effects WHERE event_id > $1 RETURNING event_id) DELETE FROM processed_events WHERE event_id IN (TABLE gone)`, id("5"))
	w.must("verify") // the variable alone changes nothing
	expect("", exitVerdict, counts{effects.Handled: 3, effects.Discarded: 1, effects.Lost: 3})
	expect(" --pruned-before 2999-01-01T00:00:00Z", exitOK, counts{effects.Handled: 3, effects.Discarded: 1, effects.Pruned: 3})
	traces("6", "acked, without a record")
	printed := regexp.MustCompile(`relay (inbox redeliver .*)  #`).FindStringSubmatch(relay(t, w.env, "verify --effects").stdout)[1]
	for _, want := range []string{"3 lost events", "has lost no event"} {
		if got := w.must(printed); !strings.Contains(got.stdout, want) {
			t.Errorf("want %q: %+v", want, got)
		}
	}
	defer serve()()
	expect("", exitOK, counts{effects.Handled: 6, effects.Discarded: 1})
	var all, distinct int
	if err := pool.QueryRow(t.Context(), `SELECT count(*), count(DISTINCT event_id) FROM effects`).Scan(&all, &distinct); err != nil || all != 6 || distinct != 6 {
		t.Errorf("%d effects of %d events, %v", all, distinct, err)
	}
}

type textError string

func (e textError) Error() string { return string(e) }

// status and verify name a stopped consumer whose messages have expired.
func TestExpiredMessagesAreReported(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exec(inbox.DDL())
	s, err := w.js().Stream(t.Context(), w.stream)
	if err != nil {
		t.Fatal(err)
	}
	cfg := s.CachedInfo().Config
	cfg.MaxAge, cfg.Duplicates = 100*time.Millisecond, 100*time.Millisecond
	if _, err = w.js().UpdateStream(t.Context(), cfg); err == nil {
		_, err = s.CreateConsumer(t.Context(), inbox.ConsumerConfig("billing"))
	}
	if err != nil {
		t.Fatal(err)
	}
	w.startRelay()
	w.exec(`INSERT INTO outbox (topic, payload) SELECT 'order', '{}' FROM generate_series(1, 3)`)
	sandbox.WaitFor(t, time.Minute, "status tells of them", func() (bool, error) {
		got := relay(t, w.env, "status")
		return strings.Contains(got.stdout, "3 messages have left the stream before consumer billing had them"), textError(got.stdout)
	})
	if got := relay(t, w.env, "verify --consumer billing --inbox-url "+w.database); got.code != exitVerdict || !strings.Contains(got.stdout, "3  expired        left") {
		t.Errorf("%+v", got)
	}
	w.must("explain consumer_expired")
}
