package manual

import (
	"regexp"
	"strconv"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// The formulas of docs/sizing.md round up what a message adds to its payload, and what an id takes in the inbox.
func TestSizingCoversMessagesAndIDs(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const events, payloadBytes, ids = 1000, 100, 50_000
	p := prepareByChecklist(t, checklist{})
	covers := func(formula string, measured int) {
		t.Helper()
		figure := regexp.MustCompile(formula).FindStringSubmatch(reference.ManualPage(t, "sizing.md"))
		if figure == nil {
			t.Fatalf("the page has no %s", formula)
		}
		allowed, err := strconv.Atoi(figure[1])
		p.must(err)
		t.Logf("%s: measured %d", figure[0], measured)
		if measured > allowed || measured < allowed/2 {
			t.Error("the page's figure is stale")
		}
	}

	p.startRelays()
	p.asApp(`INSERT INTO outbox (topic, aggregate_id, payload)
		SELECT 'order.placed', n, to_jsonb(repeat('x', $2::int - 2)) FROM generate_series(1, $1::int) n`, events, payloadBytes)
	sandbox.WaitFor(t, harness.Limit, "the events are stored", func() (bool, error) {
		return p.stream().CachedInfo().State.Msgs == events, nil
	})
	covers(`payload \+ (\d+) bytes`, int(p.stream().CachedInfo().State.Bytes/events)-payloadBytes)

	p.exec(p.succeeds("relay outbox ddl --inbox"))
	p.exec("INSERT INTO processed_events SELECT 'shipping', gen_random_uuid() FROM generate_series(1, " + strconv.Itoa(ids) + ")")
	var inboxBytes int
	p.must(p.pool.QueryRow(t.Context(), "SELECT pg_total_relation_size('processed_events')").Scan(&inboxBytes))
	covers(`ids × (\d+) bytes`, inboxBytes/ids)
}
