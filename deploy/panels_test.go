package deploy

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/promql"
)

// firstQuery returns a panel, and the result of its first query at the last minute of the series.
func firstQuery(t *testing.T, title string, series []string) (panel, promql.Vector) {
	t.Helper()
	panels := readPanels(t)
	i := slices.IndexFunc(panels, func(p panel) bool { return p.Title == title })
	if i < 0 {
		t.Fatalf("there is no panel %q", title)
	}
	result, err := prometheus(t, series)(t.Context(), forAllDeployments(panels[i].Targets[0].Expr), atMinute(scraped))
	if err != nil {
		t.Fatalf("panel %q: %v", title, err)
	}
	return panels[i], result
}

// While NATS is down, all relays are standbys.
func TestStateIsGreenOnlyBesideAReadyLeader(t *testing.T) {
	t.Parallel()
	states := []string{
		`relay_state{job="prod", instance="prod-b", state="standby"} 1x40`,
		`relay_state{job="prod", instance="prod-b", state="publishing"} 0x40`,
		`relay_state{job="staging", instance="staging-b", state="standby"} 1x40`,
	}
	for name, test := range map[string]struct {
		faults map[string]string
		colour string
	}{
		"healthy":      {nil, "green"},
		"nobody leads": {map[string]string{"relay_leader": "0x40"}, "red"},
		"stalled":      {map[string]string{"relay_ready": "0x40"}, "red"},
	} {
		p, rows := firstQuery(t, "State", slices.Concat(states, relays("prod", 0, test.faults), relays("staging", 0, nil)))
		got := map[string]string{}
		for _, row := range rows {
			got[row.Metric.Get("job")+" "+row.Metric.Get("state")] = p.FieldConfig.Defaults.of(row.F)
		}
		if want := map[string]string{"prod standby": test.colour, "staging standby": "green"}; !maps.Equal(got, want) {
			t.Errorf("%s: %v, want %v", name, got, want)
		}
	}
}

// Each of these panels has one line for each consumer or stream, however many processes report it.
func TestPanelsOfConsumersAndStream(t *testing.T) {
	t.Parallel()
	series := []string{
		`relay_consumer_wait_seconds{job="prod", instance="a", consumer="billing"} 0x40`,
		`relay_consumer_wait_seconds{job="prod", instance="a", consumer="shipping"} 700x40`,
		`relay_consumer_wait_seconds{job="prod", instance="b", consumer="shipping"} 690x40`,
		`relay_consumer_wait_seconds{job="prod", instance="c"} _x40 NaN`,
		`inbox_dead_letters{job="inbox", instance="a", consumer="shipping"} 2x40`,
		`inbox_dead_letters{job="inbox", instance="b", consumer="shipping"} 2x40`,
		`relay_stream_fullness_ratio{job="prod", instance="a"} 0.5x40`,
		`relay_stream_fullness_ratio{job="prod", instance="b"} _x40 NaN`,
	}
	for title, want := range map[string]map[string]float64{
		"Wait of each consumer":        {"billing": 0, "shipping": 700},
		"Dead letters and held events": {"shipping": 2},
		"Fullness of the stream":       {"": 0.5},
	} {
		_, lines := firstQuery(t, title, series)
		got := map[string]float64{}
		for _, line := range lines {
			got[line.Metric.Get("consumer")] += line.F
		}
		if !maps.Equal(got, want) {
			t.Errorf("%s: %v, want %v", title, got, want)
		}
	}
}

// The watchers have a job of their own, so their panels must not depend on the choice of the relays' job.
func TestPanelsOfTheWatcher(t *testing.T) {
	t.Parallel()
	const of = `{job="watch", stream="OUTBOX", consumer="shipping"} `
	series := []string{
		"inbox_lost_effects" + of + "3x40", "inbox_unknown_effects" + of + "1x40", "inbox_unchecked_messages" + of + "900x40",
		`inbox_watcher_blind{job="watch", instance="a"} 1x40`,
	}
	for title, want := range map[string]float64{"Lost effects": 4, "Messages to sweep": 900, "Blind watchers": 1} {
		p, got := firstQuery(t, title, series)
		if len(got) != 1 || got[0].F != want || strings.Contains(p.Targets[0].Expr, "$job") {
			t.Errorf("%s: %s gives %v, want %v", title, p.Targets[0].Expr, got, want)
		}
	}
}

func TestDeadDeploymentKeepsItsTileBesideATwin(t *testing.T) {
	t.Parallel()
	dead := production().scrapes("relay_leader" + one + " 1x10 stale")
	for label, twin := range twins() {
		p, tiles := firstQuery(t, "Leaders", slices.Concat(dead, twin.scrapes(healthySeries(scraped)...)))
		got := map[deployment]string{}
		for _, tile := range tiles {
			of := deployment{
				cluster:   tile.Metric.Get("cluster"),
				namespace: tile.Metric.Get("namespace"),
				jobPrefix: strings.TrimSuffix(tile.Metric.Get("job"), "relay"),
			}
			got[of] = p.FieldConfig.Defaults.of(tile.F)
		}
		if want := map[deployment]string{production(): "red", twin: "green"}; !maps.Equal(got, want) {
			t.Errorf("beside a twin with another %s: %v, want %v", label, got, want)
		}
	}
}
