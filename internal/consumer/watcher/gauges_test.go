package watcher

import (
	"math"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/consumer/inboxrow"
)

func (s *scene) read(path string) string {
	text, err := os.ReadFile("../../../" + path)
	s.check(err)
	return string(text)
}

func TestGaugesOfTheTables(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	oneLine := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	if !strings.Contains(oneLine(s.read("deploy/prometheus/inbox.queries.yml")), oneLine(backlogSelect)) {
		t.Error("the exporter has another query")
	}
	ids := s.publish("order", 5)
	s.exec(`INSERT INTO inbox_dead SELECT 'billing', unnest($1::text[]), 'S', 1, 's', '{}', '', 'no', 1`, ids[:2])
	s.exec(`INSERT INTO inbox_held (consumer, aggregate_id, event_id, stream, stream_sequence, subject, headers, payload, due_at)
		SELECT 'billing', 'a', unnest($1::text[]), 'S', 1, 's', '{}', '', now() - interval '1 hour'`, ids[2:])
	s.exec(`INSERT INTO inbox_expired VALUES (E'a "name"\n', 'S', 'd', 1, 2)`)
	s.ack("billing", 5)
	s.expect(gauges{"dead_letters": 2, "held_events": 3, "expired_spans": 1, "lost_effects": 0})
	if got := s.round()["held_overdue_seconds"]; got < 3600 {
		t.Errorf("overdue for %v s", got)
	}
}

// The stream has no max_age, so the test can put the horizon anywhere beside its first message.
func TestForgottenSeconds(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.exec(`UPDATE inbox_horizons SET pruned_before = now()`)
	s.expect(gauges{"forgotten_seconds": 0}) // the stream is empty
	s.handle(3)
	stored, err := s.js.Stream(t.Context(), s.stream)
	s.check(err)
	first := stored.CachedInfo().State.FirstTime
	for name, c := range map[string]struct {
		horizon *time.Time
		want    float64
	}{
		"never pruned":  {nil, 0},
		"the checklist": {new(first.Add(-4 * 24 * time.Hour)), 0},
		"the lowest age, with a database whose clock is a minute ahead": {&first, 0},
		"too early": {new(first.Add(time.Hour)), 3600},
	} {
		s.exec(`UPDATE inbox_horizons SET pruned_before = $1`, c.horizon)
		if got, shown := s.round()["forgotten_seconds"]; !shown || math.Round(got) != c.want || got > c.want {
			t.Errorf("%s: %v s are forgotten, want %v", name, got, c.want)
		}
	}

	// The next start of the service would create its consumer again, whatever start it has once recorded.
	s.exec(`UPDATE inbox_horizons SET pruned_before = $1`, first.Add(time.Hour))
	s.exec(`INSERT INTO inbox_consumers VALUES ($1, 'billing start', 'billing', $2)`, s.stream, inboxrow.Start{At: first}.String())
	s.check(s.js.DeleteConsumer(t.Context(), s.stream, "billing"))
	if got := s.round(); got["missing_consumers"] != 1 || math.Round(got["forgotten_seconds"]) != 3600 {
		t.Errorf("without its JetStream consumer: %v", got)
	}
}

func TestRulesAndManualNameTheGauges(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	served := s.round()
	manual := s.read("docs/reference/watcher.md") + s.read("docs/reference/alerts.md")
	for name := range served {
		if !strings.Contains(manual, "| `inbox_"+name+"` |") {
			t.Errorf("the reference lacks inbox_%s", name)
		}
	}
	asked := s.read("deploy/prometheus/watch.rules.yml") + s.read("deploy/grafana/relay.json")
	for _, m := range regexp.MustCompile(`\binbox_([a-z]+_\w+)`).FindAllStringSubmatch(asked, -1) { // a table's name is shorter
		if _, found := served[m[1]]; !found {
			t.Errorf("the watcher does not serve %s", m[0])
		}
	}
}

func TestLivenessFailsOnlyForABlockedLoop(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.check(s.proxyDatabase().Refuse(t.Context(), true))
	s.watcher.heartbeat.Store(new(time.Now().Add(-hungAfter - time.Second)))
	if got := s.get("/livez"); got.Code != http.StatusServiceUnavailable {
		t.Errorf("blocked: %d", got.Code)
	}
	s.expectBlind("cannot connect")
	if got := s.get("/livez"); got.Code != http.StatusOK {
		t.Errorf("during an outage: %d", got.Code)
	}
}
