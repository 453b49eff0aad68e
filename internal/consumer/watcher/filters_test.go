package watcher

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/consumer/inboxrow"
)

const narrowedGauge = "filter_narrowed_timestamp_seconds"

// A new watcher sees each history for the first time, as after a restart or an upgrade.
func TestTimeOfARecordedNarrowing(t *testing.T) {
	t.Parallel()
	const now = 9
	since := func(second int64, subjects string) inboxrow.Filter {
		return inboxrow.Filter{Subjects: strings.Fields(subjects), First: inboxrow.Position{At: time.Unix(second, 0)}}
	}
	moved := since(2, "o.a")
	moved.AfterGap = true
	for name, c := range map[string]struct {
		recorded []inboxrow.Filter
		present  string
		want     int64
	}{
		"no history":             {nil, "o.a", 0},
		"a wider wildcard":       {[]inboxrow.Filter{since(1, "o.a"), since(2, "o.>")}, "", 0},
		"a moved stream":         {[]inboxrow.Filter{since(1, "o.a o.b"), moved}, "o.a", 0},
		"a widening is undone":   {[]inboxrow.Filter{since(1, "o.a"), since(2, "o.a o.b"), since(3, "o.a")}, "o.a", 3},
		"a narrowing is undone":  {[]inboxrow.Filter{since(1, "o.*"), since(2, "o.a"), since(3, "o.*")}, "o.*", 2},
		"two narrowings":         {[]inboxrow.Filter{since(1, ""), since(2, "o.*"), since(3, "o.a")}, "o.a", 3},
		"a first filter":         {[]inboxrow.Filter{since(1, ""), since(2, "o.*")}, "o.*", 2},
		"the service is stopped": {[]inboxrow.Filter{since(1, "o.a")}, "o.b", now},
	} {
		f := effects.Filters{Present: strings.Fields(c.present), Recorded: c.recorded}
		twoRounds := beginFilterWatch(f).after(f, time.Unix(now, 0)).after(f, time.Unix(now+1, 0))
		if got := max(0, twoRounds.narrowed.At.Unix()); got != c.want {
			t.Errorf("%s: narrowed at %d, want %d", name, got, c.want)
		}
	}
}

// A service in Python or TypeScript has had a handler for o.b since second 100.
func TestTimeOfAnOverdueWidening(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		confirmed int64
		present   string
		want      int64
	}{
		"a rollout that was soon aborted":      {279, "o.a", 0},
		"a forgotten edit":                     {280, "o.a", 280},
		"hours later":                          {9000, "o.a", 9000},
		"an edit while the service is stopped": {280, "o.*", 0},
	} {
		lack := inboxrow.Lack{Since: time.Unix(100, 0), Confirmed: time.Unix(c.confirmed, 0)}
		recorded := inboxrow.Filter{Subjects: []string{"o.a"}, Lacking: map[string]inboxrow.Lack{"o.b": lack}}
		f := effects.Filters{Present: []string{c.present}, Recorded: []inboxrow.Filter{recorded}}
		watch := beginFilterWatch(f).after(f, time.Unix(9999, 0))
		if got := max(0, watch.narrowed.At.Unix()); got != c.want {
			t.Errorf("%s: narrowed at %d, want %d", name, got, c.want)
		}
	}
}

// The consumer has no history, like one in another language.
func TestNarrowingBetweenTwoRounds(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	_, err := s.js.UpdateConsumer(t.Context(), s.stream, jetstream.ConsumerConfig{
		Durable: "billing", AckPolicy: jetstream.AckAllPolicy, Metadata: map[string]string{inboxrow.FilterPendingKey: "order"},
	})
	s.check(err)
	s.expect(gauges{narrowedGauge: 0})
	s.register("billing", "order")
	s.expect(gauges{narrowedGauge: 0})
	s.register("billing", "order", "refund")
	s.expect(gauges{narrowedGauge: 0})

	before := time.Now().Unix()
	s.register("billing", "order")
	narrowed := s.round()[narrowedGauge]
	if narrowed < float64(before) {
		t.Errorf("narrowed at %v, want %d or later", narrowed, before)
	}
	s.expectLog(`code=filter_narrowed .*consumer=billing subjects=\[\w+\.refund\]`)
	s.register("billing", "*")
	s.expect(gauges{narrowedGauge: narrowed})
}

func TestNarrowingByARecreatedConsumer(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.expect(gauges{narrowedGauge: 0})
	s.check(s.js.DeleteConsumer(t.Context(), s.stream, "billing"))
	s.expect(gauges{"missing_consumers": 1})
	s.register("billing", "order")
	if s.round()[narrowedGauge] == 0 {
		t.Error("the watcher has forgotten the former filter")
	}
}
