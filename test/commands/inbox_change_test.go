package commands

import (
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/sandbox"
)

func (b *billing) filterConfig(topics ...string) jetstream.ConsumerConfig {
	cfg := inbox.ConsumerConfig("billing")
	for _, topic := range topics {
		cfg.FilterSubjects = append(cfg.FilterSubjects, strings.ToLower(b.stream)+"."+topic)
	}
	return cfg
}

func (b *billing) filter(topics ...string) {
	b.t.Helper()
	_, err := b.js().UpdateConsumer(b.t.Context(), b.stream, b.filterConfig(topics...))
	b.check(err)
}

// commit writes an event for each topic, and waits until the stream has them.
func (b *billing) commit(topics ...string) {
	b.t.Helper()
	b.exec(`INSERT INTO outbox (topic, payload) SELECT unnest($1::text[]), '{}'`, topics)
	// verify does not wait long for a relay that is still starting, and then reports the events as pending.
	sandbox.WaitFor(b.t, time.Minute, "the events are stored", func() (bool, error) {
		got := relay(b.t, b.env, "verify")
		pending := strings.Contains(got.stdout, "EVENTS ARE PENDING")
		if got.code != exitOK && !pending {
			b.t.Fatalf("relay verify: %+v", got)
		}
		return got.code == exitOK, errors.New(got.stdout)
	})
}

// lose deletes the effect and the record of one of a topic's handled events.
func (b *billing) lose(topic string) {
	b.t.Helper()
	b.exec(`WITH gone AS (DELETE FROM effects WHERE event_id = (
			SELECT min(id::text) FROM outbox WHERE topic = $1 AND id::text IN (SELECT event_id FROM effects)) RETURNING event_id)
		DELETE FROM processed_events WHERE event_id IN (TABLE gone)`, topic)
}

// withOldRefunds returns a stopped service that has handled two orders, and whose filter has left out three refunds.
func withOldRefunds(t *testing.T) *billing {
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	b.filter("placed")
	b.startRelay()
	b.commit("refunded", "placed", "refunded", "placed", "refunded")
	stop := b.serve("")
	b.expect("", exitOK, effectCounts{effects.Handled: 2})
	stop()
	return b
}

// deploy starts the service, and waits until it has recorded so many filters.
func (b *billing) deploy(filters int) (stop func()) {
	b.t.Helper()
	stop = b.serve("")
	sandbox.WaitFor(b.t, time.Minute, "the filter is recorded", func() (done bool, err error) {
		err = b.pool.QueryRow(b.t.Context(), `SELECT (jsonb_array_length(history->'filters') = $1) IS TRUE FROM inbox_consumers`, filters).Scan(&done)
		return done, err
	})
	return stop
}

// What a filter has left out is not lost, and is not redelivered. What was lost under any of the filters is.
func TestVerifyFollowsTheFilter(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := withOldRefunds(t)
	b.filter("placed", "refunded")
	stop := b.deploy(2)
	b.commit("refunded")
	b.expect("", exitOK, effectCounts{effects.Handled: 3, effects.Filtered: 3})
	stop()

	b.filter("refunded")
	b.deploy(3)
	b.commit("placed", "refunded")
	b.expect("", exitOK, effectCounts{effects.Handled: 4, effects.Filtered: 3})
	b.lose("placed")
	b.expect("", exitVerdict, effectCounts{effects.Handled: 3, effects.Filtered: 3, effects.Lost: 1})
	if got := b.must("inbox redeliver --consumer billing --dry-run"); !regexp.MustCompile(`1 lost event\n +1 +on \S+placed\n`).MatchString(got.stdout) {
		t.Errorf("%+v", got)
	}
	b.redeliver("1 lost event")
	b.expect("", exitOK, effectCounts{effects.Handled: 4, effects.Filtered: 3})
	b.expectOnce(4)
}

// Records under an earlier name count, and a missing one is lost.
func TestVerifyFollowsTheName(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := withOldRefunds(t)
	b.name = "invoicing"
	b.serve("")
	b.commit("placed")
	b.expect("", exitOK, effectCounts{effects.Handled: 3})
	b.expect(" --pruned-before never", exitOK, effectCounts{effects.Handled: 3})
	b.lose("placed")
	b.expect("", exitVerdict, effectCounts{effects.Handled: 2, effects.Lost: 1})
	b.redeliver("1 lost event")
	b.expect("", exitOK, effectCounts{effects.Handled: 3})
	b.expectOnce(3)
}

// Version 0.4.0 has recorded no filter. verify says so and prints only a dry run, until the manual's statement supplies
// it.
func TestVerifyWithoutTheEarlierFilter(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := withOldRefunds(t)
	b.exec(`ALTER TABLE inbox_consumers DROP history`)
	b.filter("placed", "refunded")
	doubts := func(want effectCounts) {
		t.Helper()
		b.expect("", exitVerdict, want)
		text := relay(t, b.env, "verify --effects").stdout
		printed := regexp.MustCompile(`relay (inbox redeliver .*)  #`).FindAllStringSubmatch(text, -1)
		if len(printed) != 1 || !strings.Contains(printed[0][1], "--dry-run") {
			t.Fatal(text)
		}
		for _, text := range []string{text, b.must(printed[0][1]).stdout} {
			if !regexp.MustCompile(`(?s)3 +on \S+refunded\n.*not recorded`).MatchString(text) || strings.Count(text, "relay inbox redeliver") != strings.Count(text, "--dry-run  #") {
				t.Error(text)
			}
		}
		b.expect("", exitVerdict, want)
	}
	stop := b.serve("")
	b.commit("placed")
	doubts(effectCounts{effects.Handled: 3, effects.Lost: 3})
	stop()
	b.exec(inbox.DDL())
	b.deploy(1)
	b.lose("placed")
	doubts(effectCounts{effects.Handled: 2, effects.Lost: 4})

	b.exec(b.statementOf("reference/effects.md", "jsonb_insert"))
	b.expect("", exitVerdict, effectCounts{effects.Handled: 2, effects.Filtered: 3, effects.Lost: 1})
	b.exec(b.statementOf("reference/effects.md", "- 'filters'"))
	b.expect("", exitVerdict, effectCounts{effects.Handled: 2, effects.Lost: 4})
}

// statementOf returns the SQL on a page of the manual that contains a text, with this test's names.
func (b *billing) statementOf(name, with string) string {
	b.t.Helper()
	page, err := os.ReadFile("../../docs/" + name)
	b.check(err)
	for _, block := range regexp.MustCompile("(?s)```sql\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(block[1], with) {
			return strings.NewReplacer("OUTBOX", b.stream, "outbox.order", strings.ToLower(b.stream), "shipping", "billing").Replace(block[1])
		}
	}
	b.t.Fatalf("the manual has no statement with %s", with)
	return ""
}

// A service whose partitions or filter do not fit the subject is not balanced, although it has handled all that it got.
func TestVerifyComparesTheSubject(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b, prefix := newBilling(w, w.database, inbox.ConsumerConfig("billing")), strings.ToLower(w.stream)
	b.filter("order.>")
	s, err := w.js().Stream(t.Context(), w.stream)
	b.check(err)
	_, err = inbox.CreatePartitions(t.Context(), s, inbox.ConsumerConfig("archive"), prefix+".{partition:4}.{topic}")
	b.check(err)
	const archive = " --consumer archive --durable archive-0 --durable archive-1"
	for _, c := range []struct{ flags, subject, says string }{
		{archive, ".{partition:4}.{topic}", ""},
		{archive, ".{partition:8}.{topic}", "is for 4 partitions"},
		{archive, ".{topic}", "is for 4 partitions"},
		{" --consumer billing", ".{topic}", ""},
		{" --consumer billing", ".{partition:4}.{topic}", "gets no new events"},
	} {
		got := relay(t, w.env, "verify"+c.flags+" --subject "+prefix+c.subject)
		if (got.code == exitVerdict) != (c.says != "") || c.says == "" && got.code != exitOK || !strings.Contains(got.stdout, c.says) {
			t.Errorf("%+v: %+v", c, got)
		}
	}
}

// Each command works again and again behind a pooler that keeps no prepared statements.
func TestInboxCommandsBehindAPooler(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	b.startRelay()
	const first = "0192f3a1-7c0e-7b1c-9d4e-000000000001"
	b.exec(`INSERT INTO outbox (id, topic, aggregate_id, payload)
		SELECT ('0192f3a1-7c0e-7b1c-9d4e-00000000000' || n)::uuid, 'order', 'a', '{}' FROM generate_series(1, 3) n`)
	stop := b.serve(first)
	b.expect("", exitOK, effectCounts{effects.Dead: 1, effects.Waiting: 2})
	stop()
	pooled := " --inbox-url " + sandbox.Pooled(t, w.database)
	for _, c := range [][2]string{
		{"inbox dead", "2 events of its aggregate are in inbox_held"},
		{"inbox dead --json", `"held": 2`},
		{"verify", "BALANCED"},
		{"trace " + first, "dead since"},
		{"inbox redeliver --consumer billing", "has lost no event"},
		{"inbox retry --consumer billing --all", "a retry of 1 event"},
	} {
		for range 2 {
			if got := b.must(c[0] + pooled); !strings.Contains(got.stdout, c[1]) {
				t.Errorf("%s: %+v", c[0], got)
			}
		}
	}
	b.must("inbox discard --consumer billing --event " + first + pooled)
}

// A running consumer of a quiet subject has missed nothing. A stopped one has not either, as long as it was caught up.
func TestQuietConsumerIsNotExpired(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	b.filter("refunded")
	var err error
	b.handle, err = w.js().Stream(t.Context(), w.stream)
	b.check(err)
	b.startRelay()
	stop := b.serve("")
	b.commit("refunded", "placed", "placed")
	b.expect("", exitOK, effectCounts{effects.Handled: 1})
	s, err := w.js().Stream(t.Context(), w.stream)
	b.check(err)
	short := s.CachedInfo().Config
	short.MaxMsgs, short.Discard = 1, jetstream.DiscardOld
	_, err = w.js().UpdateStream(t.Context(), short)
	b.check(err)
	expired := func() bool {
		return strings.Contains(relay(t, w.env, "verify --effects").stdout, "before they were handled")
	}
	if got := relay(t, w.env, "status"); strings.Contains(got.stdout, "left the stream before") || expired() {
		t.Errorf("while it runs: %+v", got)
	}
	if stop(); expired() {
		t.Error("after it has stopped")
	}
}
