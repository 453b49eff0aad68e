package commands

import (
	"html"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

func TestTraceShowsTheAggregate(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	w.exec(`INSERT INTO outbox (id, topic, payload, aggregate_id) VALUES ($1, 'order.placed', '{}', E'<b>\x1b42')`, tracedID)
	check := func(state string) {
		t.Helper()
		shows(t, relay(t, w.env, "trace "+tracedID), state, `  aggregate  <b>\x1b42`+"\n")
		shows(t, relay(t, w.env, "trace --json "+tracedID), "\n"+`  "aggregate_id": "<b>\u001b42"`)
	}
	check("PENDING")
	_, page := w.startRelay()
	waitPage(t, page, tracedID)
	w.exec(`DELETE FROM outbox`)
	shows(t, relay(t, w.env, "trace --since 1h "+tracedID), "STORED", `  aggregate  <b>\x1b42`+"\n")

	const other = "0192f3a1-7c0e-4b1c-9d4e-000000000002"
	w.exec(`INSERT INTO outbox (id, topic, payload, aggregate_id) VALUES ($1, 'order.placed', '{}', E'<b>\x1b43')`, other)
	waitPage(t, page, other)
	if got := fetch(t, page+"/trace?id="+other); !strings.Contains(got, `<dt>aggregate</dt><dd>&lt;b&gt;\x1b43</dd>`) {
		t.Errorf("the page:\n%s", got)
	}
}

func TestTraceOfATableWithoutAggregates(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	w.exec(`ALTER TABLE outbox DROP COLUMN aggregate_id CASCADE`)
	w.exec(`INSERT INTO outbox (id, topic, payload) VALUES ($1, 'order.placed', '{}')`, tracedID)
	got := relay(t, w.env, "trace "+tracedID)
	shows(t, got, "PENDING")
	omits(t, got, "  aggregate  ")
}

// PostgreSQL refuses to send a value that is no valid text, and the event's row must still be found.
func TestTraceOfAnAggregateThatIsNoText(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorldOn(t, asciiDatabase(t, sandbox.PG(t)), sandbox.JetStream(t).URL())
	w.exec(`ALTER TABLE outbox DROP CONSTRAINT relay_can_store`)
	w.exec(`INSERT INTO outbox (id, topic, payload, aggregate_id) VALUES ($1, 'order.placed', '{}', E'order-\xff')`, tracedID)
	shows(t, relay(t, w.env, "trace --json "+tracedID), `"table": "public.outbox"`, `"aggregate_id": null`)
}

// Somebody who knows only the order gives trace or the page its name. Both answer with a command that finds its events.
func TestTraceOfAnAggregatePrintsTheSearch(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	aggregates := append([]string{"order-42"}, oddAggregates...)
	for n, aggregate := range aggregates {
		w.exec(`INSERT INTO outbox (id, topic, payload, aggregate_id) VALUES ($1, 'order.placed', '{}', $2)`, idOf(n), aggregate)
	}
	// The printed commands must find the stream without its variable.
	w.env = w.without("RELAY_STREAM")
	_, page := w.startRelay("--stream", w.stream)
	waitPage(t, page, idOf(len(aggregates)-1))
	onPage := regexp.MustCompile(`<code class="fix">([^<]*)</code>`)
	for n, aggregate := range aggregates {
		got := relay(t, w.env, "trace --stream "+w.stream+" --", aggregate)
		if got.code != exitVerdict {
			t.Errorf("%q: %+v", aggregate, got)
		}
		answer := fetch(t, page+"/trace?id="+url.QueryEscape(aggregate))
		fixes := onPage.FindAllStringSubmatch(answer, -1)
		if len(fixes) != 2 {
			t.Fatalf("%q: want a tail and a trace on the page:\n%s", aggregate, answer)
		}
		staysText(t, got.stdout+answer)
		for _, line := range []string{nextCommand(t, got.stdout), html.UnescapeString(fixes[0][1])} {
			found := paste(t, w.env, line).stdout
			if strings.Count(found, "\n") != 1 || !strings.Contains(found, idOf(n)) {
				t.Errorf("%s: %s", line, found)
			}
		}
		further := html.UnescapeString(fixes[1][1])
		if got := relay(t, w.env, "", shellArguments(t, further)...); got.code != exitVerdict {
			t.Errorf("%s: %+v", further, got)
		}
	}
	// No aggregate has a line break, but what is typed by mistake must not become a command either.
	const typed = "a\necho b"
	words := shellArguments(t, nextCommand(t, relay(t, w.env, "trace --stream "+w.stream, typed).stdout))
	if len(words) < 3 || words[2] != typed {
		t.Errorf("%q", words)
	}
}
