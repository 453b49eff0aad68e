package clients

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
	"github.com/relay/relay/test/releases"
)

// inEachLanguage runs cases with the three services.
func inEachLanguage(t *testing.T, list cases) {
	for name, service := range map[string]func(*testing.T) program{
		"Go":         func(*testing.T) program { return program{script: goScript} },
		"Python":     func(t *testing.T) program { return python(t, "testdata/service.py") },
		"TypeScript": func(t *testing.T) program { return typescript(t, "testdata/service.mts") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runCases(t, service(t), 1, list)
		})
	}
}

func TestIDsThatBeginAgain(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	inEachLanguage(t, cases{
		"an id comes again":         idComesAgain,
		"three resets and a resend": threeResets,
		"pruning":                   func(s *site) { pruningAfterAReset(s, "") },
	})
}

// That watcher knows only the plain id, so the claim of that id must outlive the new message.
func TestIDsThatBeginAgainBesideAnEarlierWatcher(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	relay := releases.Named("0.15.0").Unpack(t).BuildRelay(t)
	inEachLanguage(t, cases{"pruning": func(s *site) { pruningAfterAReset(s, relay) }})
}

// committedAt returns an event of the slot orders, from a transaction of that second.
func committedAt(second int, id, payload string) *nats.Msg {
	m := fromSlot("orders", id, payload)
	m.Header.Set(outbox.HeaderCommittedAt, time.Unix(int64(second), 0).UTC().Format(time.RFC3339))
	return m
}

// Each id stands for one way in which a source repeats it. The last three look like a reset, and need a discard.
func idComesAgain(s *site) {
	const (
		unchanged, repaired, sameCommit, derived = "1", "2", "3", "order-4"
		updated, rebuilt, mapped                 = "5", "6", "7"
	)
	ids := []string{unchanged, repaired, sameCommit, derived, updated, rebuilt, mapped}
	for _, id := range ids {
		s.publishMsg(committedAt(1, id, "first"))
	}
	s.replica()
	s.expectEffects(ids...)

	repair := committedAt(2, repaired, "updated")
	repair.Header.Set(outbox.HeaderRepaired, "true")
	withAggregate := committedAt(2, mapped, "first")
	withAggregate.Header.Set(outbox.HeaderAggregateID, "order-7")
	for _, m := range []*nats.Msg{
		committedAt(2, unchanged, "first"), repair, committedAt(1, sameCommit, "other"), committedAt(2, derived, "later"),
		committedAt(2, updated, "updated"), committedAt(2, rebuilt, "rebuilt"), withAggregate,
	} {
		s.publishMsg(m)
	}
	s.expectEffects(ids...)
	names := []string{"5 from orders@7 096415667dda5b2c", "6 from orders@7 b9de3ffb9d4b018c", "7 from orders@7 b4f5d728c46c3aa7"}
	s.expectDead(names...)
	s.expectRows(`SELECT reason FROM inbox_dead ORDER BY event_id LIMIT 1`, `the id "5" has come again with other content: `+
		"retry this event if the ids have begun again, and discard it if its row was changed and sent again; "+
		"a retry applies such a row twice, and can come after later events")

	for _, name := range names {
		s.MustDo("inbox", "discard", "--inbox-url="+s.Database, "--consumer=shipping", "--event="+name)
	}
	s.publishMsg(committedAt(3, updated, "updated"))
	s.expectEffects(ids...)
	s.expectDead()
}

// advanceStatement finds the first step of the runbook's case for ids that have begun again.
var advanceStatement = regexp.MustCompile(`SELECT setval.*HIGHEST_ID.*;`)

// A real relay delivers, and two replicas run. Only its aggregate tells an event from the others with its id.
func threeResets(s *site) {
	const each = 3
	s.Exec(`CREATE TABLE outbox (id bigserial PRIMARY KEY, topic text, aggregate_id text, payload jsonb,
		created_at timestamptz DEFAULT now())`)
	s.MustDo("slot", "create")
	s.Run()
	s.replica()
	s.replica()
	var orders []string
	commit := func() {
		for range each {
			orders = append(orders, fmt.Sprintf("order-%02d", len(orders)))
		}
		s.Exec(`INSERT INTO outbox (topic, aggregate_id, payload) SELECT 'order.placed', unnest($1::text[]), '1'`, orders[len(orders)-each:])
		s.WaitConfirmed()
		s.awaitIdle()
	}
	const pastWindowAndMargin = 2100 * time.Millisecond
	commit()
	for range 3 {
		s.AwaitAge(pastWindowAndMargin)
		s.Exec(`TRUNCATE outbox RESTART IDENTITY`)
		commit()
	}
	s.AwaitAge(pastWindowAndMargin)
	s.Exec(`WITH again AS (DELETE FROM outbox RETURNING *) INSERT INTO outbox SELECT * FROM again ORDER BY id`)
	s.WaitCount(5 * each)
	s.awaitIdle()
	if got := harness.Lines(s.Relay.Log(), "code=ids_restarted"); got != 3 {
		s.T.Errorf("the leader has warned of %d resets, want 3", got)
	}
	inboxURL := "--inbox-url=" + s.Database
	harness.Says(s.T, "verify", s.MustDo("verify", "--json", inboxURL), `"dead": `+strconv.Itoa(3*each), `"handled": `+strconv.Itoa(2*each))

	s.Exec(strings.Replace(advanceStatement.FindString(reference.ManualPage(s.T, "runbook.md")), "HIGHEST_ID", strconv.Itoa(each), 1))
	commit()
	s.MustDo("inbox", "retry", inboxURL, "--consumer=shipping", "--all")
	s.Await(`NOT EXISTS (SELECT FROM inbox_dead)`)
	s.expectRows(`SELECT format('%s effects of %s ids', count(*), count(DISTINCT id)) FROM effects`,
		fmt.Sprintf("%d effects of %[1]d ids", len(orders)))
	harness.Says(s.T, "verify", s.MustDo("verify", "--json", inboxURL), `"dead": 0`)
}

// The first event's message has expired, and its claim is due. watcher is the path of a relay, or "" for the present one.
func pruningAfterAReset(s *site, watcher string) {
	s.limitAge(time.Hour)
	s.publishMsg(committedAt(1, "1", "before"))
	s.replica()
	s.expectEffects("1")
	s.Exec(`UPDATE processed_events SET processed_at = now() - interval '3 h'`)
	s.publishMsg(committedAt(2, "1", "after"))
	s.awaitIdle()
	s.retryAll()
	s.Must(s.Stream().Purge(s.T.Context(), jetstream.WithPurgeSequence(2)))

	consumer, err := s.JS.Consumer(s.T.Context(), "OUTBOX", "shipping")
	s.Must(err)
	prune := inbox.PruneConfig{DB: s.Conn, Name: "shipping", Stream: s.Stream(), Consumer: consumer, OlderThan: 2 * time.Hour}
	_, err = inbox.Prune(s.T.Context(), prune)
	s.Must(err)

	(&operator{site: s, roleURL: s.Database}).expectAlerts(watcher)
	s.MustDo("inbox", "redeliver", "--consumer=shipping", "--inbox-url="+s.Database)
	s.Await(`NOT EXISTS (SELECT FROM inbox_dead)`)
	s.expectEffects("1", "1 from orders@7 557323699fa5d08d")
}
