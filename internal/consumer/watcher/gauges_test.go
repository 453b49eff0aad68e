package watcher

import (
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"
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
