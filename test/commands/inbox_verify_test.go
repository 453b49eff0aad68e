package commands

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/sandbox"
)

// verify follows events to the consumer's records, within its filter and from its start. What the database has lost is
// redelivered by the printed command, and takes effect once.
func TestVerifyReachesTheEffect(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.startRelay()
	w.exec(`INSERT INTO outbox (id, topic, aggregate_id, payload)
		SELECT ('0192f3a1-7c0e-7b1c-9d4e-00000000000' || n)::uuid, CASE n WHEN 2 THEN 'other' ELSE 'order' END, (n / 8)::text, '{}'
		FROM generate_series(1, 9) n`)
	id := func(n string) string { return "0192f3a1-7c0e-7b1c-9d4e-00000000000" + n }
	cfg := inbox.ConsumerConfig("durable")
	cfg.FilterSubject, cfg.DeliverPolicy, cfg.OptStartSeq = "*.order", jetstream.DeliverByStartSequencePolicy, 2
	b := newBilling(w, w.database, cfg)
	if got := relay(t, w.env, "verify --effects"); got.code != exitFailed || !strings.Contains(got.stderr, "no such consumer") {
		t.Errorf("before the service has run: %+v", got)
	}
	traces := func(n, want string) {
		t.Helper()
		if got := w.must("trace " + id(n)); !strings.Contains(got.stdout, "durable: "+want) {
			t.Errorf("want %q: %+v", want, got)
		}
	}
	stop := b.serve(id("8"))
	b.expect("", exitOK, effectCounts{effects.Handled: 5, effects.Dead: 1, effects.Waiting: 1})
	traces("3", "handled at 2")
	traces("8", "dead since")
	traces("9", "held in the consumer's database")
	w.must("inbox discard --consumer billing --event " + id("8"))
	b.expect("", exitOK, effectCounts{effects.Handled: 6, effects.Discarded: 1})
	traces("8", "discarded at 2")
	stop()

	w.exec(`WITH gone AS (DELETE FROM effects WHERE event_id > $1 RETURNING event_id) DELETE FROM processed_events WHERE event_id IN (TABLE gone)`, id("5"))
	unchecked := w.must("verify") // the variable alone checks no consumer, and verify says so
	if !strings.Contains(unchecked.stderr, "--effects") || strings.Contains(unchecked.stdout, "consumer") {
		t.Errorf("with the variable alone: %+v", unchecked)
	}
	omits(t, relay(t, w.env, "verify --effects"), "not checked")
	omits(t, relay(t, append(slices.Clone(w.env), "RELAY_INBOX_URL="), "verify"), "not checked")
	b.expect("", exitVerdict, effectCounts{effects.Handled: 3, effects.Discarded: 1, effects.Lost: 3})
	b.expect(" --pruned-before 2999-01-01T00:00:00Z", exitOK, effectCounts{effects.Handled: 3, effects.Discarded: 1, effects.Pruned: 3})
	traces("6", "acked, without a record")
	const followUps = "if its handlers emit events"
	shows(t, relay(t, w.env, "verify --effects"), followUps)
	shows(t, w.must("inbox redeliver --consumer billing --dry-run"), followUps)
	b.redeliver("3 lost events")
	omits(t, w.must("verify --effects"), followUps)
	b.serve("")
	b.expect("", exitOK, effectCounts{effects.Handled: 6, effects.Discarded: 1})
	b.expectOnce(6)
}

type textError string

func (e textError) Error() string { return string(e) }

// status and verify name a stopped consumer whose messages have expired.
func TestExpiredMessagesAreReported(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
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

// The database is the right one, but the URL lacks the service's schema.
func TestHintForInboxURLNamesTheSchema(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exec(`CREATE SCHEMA inbox; SET search_path = inbox;` + inbox.DDL() + `RESET search_path`)
	const option = "options=-csearch_path%3DSCHEMA,public"
	if got := relay(t, w.env, "inbox dead --inbox-url "+w.database); got.code != exitFailed || !strings.Contains(got.stderr, option) {
		t.Errorf("without the schema: %+v", got)
	}
	withSchema := w.database + "&" + strings.Replace(option, "SCHEMA", "inbox", 1)
	if got := relay(t, w.env, "inbox dead --inbox-url "+withSchema); got.code != exitOK {
		t.Errorf("after the hint: %+v", got)
	}
}
