package monitor

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/relay/relay/test/reference"
)

func TestReferenceOfMetrics(t *testing.T) {
	t.Parallel()
	families, err := New(Facts{}, slog.New(slog.DiscardHandler)).Metrics.Registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	p := reference.New(t, "Metrics")
	p.Text("`relay run` serves these at [`/metrics`](http.md), beside the usual `go_*` and `process_*`.",
		"Alert on `relay_leader`, `relay_lag_seconds`, `relay_slot_safe_bytes` and `relay_missing_events` first: "+
			"[the alert rules](../../deploy/prometheus/relay.rules.yml) have thresholds.")
	p.Table("metric", "type", "meaning")
	for _, f := range families {
		if !strings.HasPrefix(f.GetName(), "relay_") {
			continue
		}
		name, help, series := f.GetName(), f.GetHelp(), f.GetMetric()
		var labels, values []string
		for _, label := range series[0].GetLabel() {
			labels = append(labels, label.GetName())
		}
		if labels != nil {
			name += "{" + strings.Join(labels, ",") + "}"
		}
		if len(series) > 1 {
			for _, s := range series {
				values = append(values, s.GetLabel()[0].GetValue())
			}
			help += " Label values: " + reference.Code(values...) + "."
		}
		p.Row(reference.Code(name), strings.ToLower(f.GetType().String()), help)
	}
	p.Check("metrics.md")
}

func TestReferenceOfRoutes(t *testing.T) {
	t.Parallel()
	p := reference.New(t, "HTTP routes")
	p.Text("`relay run` answers GET on `--listen` (default `"+DefaultListen+"`), [without authentication](../security.md).",
		"JSON follows the [conventions of the commands](json.md).")
	p.Table("route", "response")
	for _, r := range New(Facts{}, slog.New(slog.DiscardHandler)).routes() {
		p.Row(reference.Code(strings.TrimSuffix(r.pattern, "{$}")), r.help)
	}
	p.Text("## /status")
	p.Keys(Self{}, nil)
	p.Text("## /status/history")
	p.Keys(historyReport{}, nil)
	p.Check("http.md")
}
