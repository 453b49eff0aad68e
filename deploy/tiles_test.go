package deploy

import (
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"time"
)

// colouring is the part of a panel's configuration that decides the colour of a tile.
type colouring struct {
	Color    struct{ FixedColor string }
	Mappings []struct {
		Type    string
		Options struct {
			Match  string
			Result struct{ Color string }
		}
	}
	Thresholds struct {
		Steps []struct {
			Color string
			Value float64
		}
	}
}

// of returns the colour that Grafana gives a value. NaN also stands for "No data": without a mapping, both get the colour of
// the lowest threshold, which is usually green.
func (c colouring) of(value float64) string {
	for _, m := range c.Mappings {
		if m.Type == "special" && m.Options.Match == "null+nan" && math.IsNaN(value) {
			return m.Options.Result.Color
		}
	}
	if c.Color.FixedColor != "" {
		return c.Color.FixedColor
	}
	colour := "green"
	for i, step := range c.Thresholds.Steps {
		if i == 0 || value >= step.Value {
			colour = step.Color
		}
	}
	return colour
}

// colours has the colour of each tile, by its title.
type colours map[string]string

func (c colours) but(changes colours) colours {
	changed := maps.Clone(c)
	maps.Copy(changed, changes)
	return changed
}

// watchersTile is the one tile whose jobs are not the relays'.
const watchersTile = "Effects lost"

// tilesAt returns the relays' tiles of each job at a minute. The job "" has those that show "No data".
func tilesAt(t *testing.T, series []string, minute int) map[string]colours {
	t.Helper()
	ask, shown := prometheus(t, series), map[string]colours{}
	for _, p := range readPanels(t) {
		if p.Type != "stat" || p.Title == watchersTile {
			continue
		}
		if len(p.Targets) != 1 || !p.Targets[0].Instant || p.Targets[0].Range {
			t.Errorf("tile %q needs one instant query: a range query keeps the last value of a series that has vanished", p.Title)
		}
		result, err := ask(t.Context(), forAllDeployments(p.Targets[0].Expr), start().Add(time.Duration(minute)*time.Minute))
		if err != nil {
			t.Fatalf("tile %q: %v", p.Title, err)
		}
		show := func(job string, value float64) {
			shown[job] = colours{p.Title: p.FieldConfig.Defaults.of(value)}.but(shown[job])
		}
		for _, sample := range result {
			show(sample.Metric.Get("job"), sample.F)
		}
		if len(result) == 0 {
			show("", math.NaN())
		}
	}
	return shown
}

// A tile is green only while a relay of its job reports a good value.
func TestTiles(t *testing.T) {
	t.Parallel()
	const (
		leaders, notReady, lag, wait = "Leaders", "Not ready", "Lag now", "Consumers' wait"
		room, promises               = "Room of the slot", "Promises broken in 24 h"
	)
	healthy := colours{leaders: "green", notReady: "green", lag: "green", wait: "green", room: "green", promises: "green"}
	gone := colours{leaders: "red", notReady: "gray", lag: "gray", wait: "gray", room: "gray", promises: "gray"}
	nans := strings.Repeat("NaN ", 2*scraped+1)
	type faults = map[string]string
	for _, test := range []struct {
		name   string
		faults faults
		minute int
		want   colours
	}{
		{"healthy", nil, scraped, healthy},
		{
			"nobody leads",
			faults{"relay_leader": "0x40", "relay_lag_seconds": nans, "relay_missing_events": nans, "relay_audit_stale": nans},
			scraped, healthy.but(colours{leaders: "red", lag: "gray", promises: "gray"}),
		},
		{"stalled", faults{"relay_ready": "0x40", "relay_lag_seconds": "0+30x40"}, scraped, healthy.but(colours{notReady: "red", lag: "red"})},
		{"a late consumer", faults{"relay_consumer_wait_seconds": "0+30x40"}, scraped, healthy.but(colours{wait: "red"})},
		{"unknown consumers", faults{"relay_consumer_wait_seconds": nans}, scraped, healthy.but(colours{wait: "gray"})},
		{"little room", faults{"relay_slot_safe_bytes": "1000x40"}, scraped, healthy.but(colours{room: "red"})},
		{"missing events", faults{"relay_missing_events": "3x40"}, scraped, healthy.but(colours{promises: "red"})},
		{"a stale audit", faults{"relay_audit_stale": "1x40"}, scraped, healthy.but(colours{promises: "gray"})},
		{"missing events and a stale audit", faults{"relay_missing_events": "3x40", "relay_audit_stale": "1x40"}, scraped, healthy.but(colours{promises: "red"})},
		{"out of order", faults{"relay_order_broken_total": "0x20 1x19"}, scraped, healthy.but(colours{promises: "red"})},
		{"the relays have just vanished", nil, scraped + 1, gone},
		{"they vanished two hours ago", nil, 2 * hour, gone},
		{"they vanished almost a week ago", nil, 7 * day, gone},
		{"they vanished after the broker lost events", faults{"relay_stream_regressions_total": "0x20 1x19"}, 2 * hour, gone.but(colours{promises: "red"})},
	} {
		withOneJobAndTwo(t, test.name, test.minute, func(t *testing.T, staging []string) {
			want := map[string]colours{"prod": test.want}
			if staging != nil {
				want["staging"] = healthy
			}
			if got := tilesAt(t, slices.Concat(relays("prod", 0, test.faults), staging), test.minute); !maps.EqualFunc(got, want, maps.Equal) {
				t.Errorf("\n got %v\nwant %v", got, want)
			}
		})
	}
	if got := tilesAt(t, nil, 0); !maps.Equal(got[""], gone) {
		t.Errorf("without any series:\n got %v\nwant %v", got, gone)
	}
}

func TestTopRowTurnsRedForLostEffects(t *testing.T) {
	t.Parallel()
	const of = `{job="watch", stream="OUTBOX", consumer="shipping"} `
	for name, test := range map[string]struct{ lost, unknown, want string }{
		"none is lost":            {"0x40", "0x40", "green"},
		"some are lost":           {"0x20 11x19", "0x40", "red"},
		"some are unknown":        {"0x40", "0x20 1x19", "red"},
		"they are redelivered":    {"11x20 0x19", "0x40", "green"},
		"the watcher is gone":     {"0x10 stale", "0x10 stale", "gray"},
		"it is gone after a loss": {"11x10 stale", "0x10 stale", "red"},
	} {
		series := []string{"inbox_lost_effects" + of + test.lost, "inbox_unknown_effects" + of + test.unknown}
		p, result := firstQuery(t, watchersTile, series)
		value := math.NaN()
		if len(result) > 0 {
			value = result[0].F
		}
		if got := p.FieldConfig.Defaults.of(value); got != test.want || p.GridPos.Y != 0 {
			t.Errorf("%s: the tile is %s at the height %d, want %s at the top", name, got, p.GridPos.Y, test.want)
		}
	}
}
