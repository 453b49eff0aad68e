package commands

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// waitPage waits until the page has all texts.
func waitPage(t *testing.T, url string, texts ...string) (page string) {
	t.Helper()
	sandbox.WaitFor(t, 30*time.Second, "the page shows "+strings.Join(texts, ", "), func() (bool, error) {
		page = fetch(t, url)
		for _, text := range texts {
			if !strings.Contains(page, text) {
				return false, errors.New(text + " is missing in " + page)
			}
		}
		return true, nil
	})
	return page
}

// The page of a running relay shows the last events of a real stream as they come, and their bodies only on demand.
func TestPageShowsTheStream(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	stop, url := w.startRelay()
	const first, second = "0192f3a1-7c0e-7b1c-9d4e-000000000001", "0192f3a1-7c0e-7b1c-9d4e-000000000002"
	add := func(id string) {
		w.exec(`INSERT INTO outbox (id, topic, aggregate_id, payload) VALUES ($1, 'order.created', 'order-77', '{"secret": 1}')`, id)
	}
	add(first)
	waitPage(t, url, first)
	if _, err := w.js().CreateConsumer(t.Context(), w.stream, jetstream.ConsumerConfig{Durable: "billing", AckPolicy: jetstream.AckExplicitPolicy}); err != nil {
		t.Fatal(err)
	}
	add(second)
	page := waitPage(t, url, first, second, "order-77", ".order.created", "<td>billing</td><td>2</td>")
	if strings.Index(page, second) > strings.Index(page, first) || strings.Contains(page, "secret") {
		t.Error(page)
	}
	stop.stop()
	_, url = w.startRelay("--show-payloads")
	waitPage(t, url, "{&#34;secret&#34;: 1}", "Relay-Aggregate-Id: order-77")
}

// Status names a consumer that stands still. A deploy of the relay does not fail because of it, unless the operator
// sets a limit.
func TestConsumerStandsStill(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	if _, err := w.js().CreateConsumer(t.Context(), w.stream, jetstream.ConsumerConfig{Durable: "billing", AckPolicy: jetstream.AckExplicitPolicy}); err != nil {
		t.Fatal(err)
	}
	_, url := w.startRelay()
	w.insert(3)
	sandbox.WaitFor(t, 30*time.Second, "the metrics know of the consumer", func() (bool, error) {
		text := fetch(t, url+"/metrics")
		return strings.Contains(text, "relay_consumer_behind_messages 3"), errors.New(text)
	})
	for args, want := range map[string]struct {
		code int
		says string
	}{
		"status":                         {exitOK, "1 consumer, billing is 3 messages behind"},
		"status --max-consumer-still 0s": {exitVerdict, "consumer billing has acked nothing for"},
		"status --max-consumer-still 1h": {exitOK, "1 consumer"},
	} {
		if got := relay(t, w.env, args, catchUp); got.code != want.code || !strings.Contains(got.stdout, want.says) {
			t.Errorf("relay %s: want %+v: %+v", args, want, got)
		}
	}
}
