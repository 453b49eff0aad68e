package app

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/health/monitor"
	"github.com/relay/relay/internal/workflow"
	"github.com/relay/relay/test/reference"
)

func TestReferenceOfCommands(t *testing.T) {
	t.Parallel()
	a, p := &app{shared: newSharedSettings()}, reference.New(t, "Commands, flags and exit codes")
	flags := flagTables{page: p, described: map[[4]string]string{}}
	p.Text("[settings.md](settings.md) has the syntax of values, and [json.md](json.md) the output of `--json`.")
	p.Text("## Exit codes")
	p.Table("code", "meaning")
	p.Constants("exit.go")
	p.Text("## Shared flags")
	p.Text("Every command accepts these; its `--help` shows those that it uses.")
	flags.add("", a.shared.all)
	for name, c := range leaves(a.commands()) {
		heading := strings.TrimSpace("relay " + name + " " + c.ArgsUsage)
		p.Text("## " + heading)
		p.Text(strings.ToUpper(c.Usage[:1]) + c.Usage[1:] + ".")
		var own []*setting
		for _, f := range c.Flags {
			if s := f.(flagOf).setting; s.group == 0 {
				own = append(own, s)
			}
		}
		flags.add(heading, own)
	}
	p.Check("cli.md")
}

// flagTables describes each flag once: a later command that has the very same row links to the first.
type flagTables struct {
	page      *reference.Page
	described map[[4]string]string // the heading above each row
}

func (f flagTables) add(heading string, settings []*setting) {
	var rows [][4]string
	elsewhere := map[string][]string{}
	for _, s := range settings {
		synopsis, help := s.usage()
		row := [4]string{reference.Code(synopsis), reference.Code(s.env...), reference.Code(s.def), help}
		if first, found := f.described[row]; found {
			elsewhere[first] = append(elsewhere[first], strings.Fields(synopsis)[0])
			continue
		}
		f.described[row] = heading
		rows = append(rows, row)
	}
	if rows != nil {
		f.page.Table("flag", "variable", "default", "meaning")
	}
	for _, row := range rows {
		f.page.Row(row[:]...)
	}
	var links []string
	for _, first := range slices.Sorted(maps.Keys(elsewhere)) {
		anchor := strings.ToLower(strings.ReplaceAll(first, " ", "-"))
		links = append(links, reference.Code(elsewhere[first]...)+" of ["+first+"](#"+anchor+")")
	}
	if links != nil {
		f.page.Text("Flags described above: " + strings.Join(links, "; ") + ".")
	}
}

func TestReferenceOfMetrics(t *testing.T) {
	t.Parallel()
	registry := monitor.New(monitor.Facts{}, slog.New(slog.DiscardHandler)).Metrics.Registry
	workflow.RegisterMetrics(registry)
	families, err := registry.Gather()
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

func TestReferenceOfJSON(t *testing.T) {
	t.Parallel()
	verified := balanceOf(&balance.Report{})
	documents := map[string]any{
		"status": checkup.StatusReport{}, "doctor": checkup.DoctorReport{}, "verify": verified,
		"repair": repaired{}, "accept": accepted{}, "trace": traced{}, "tail": tailEvent{}, "version": buildVersion{},
		"outbox create": createdTable{}, "outbox ddl": printedDDL{}, "outbox prune": pruned{}, "stream create": createdStream{},
		"slot create": createdSlot{}, "slot list": []listedSlot{}, "slot release": releasedTables{}, "slot drop": droppedSlot{},
		"inbox discard": map[string]any{"discarded": []string{}}, "inbox redeliver": effects.Balance{},
		"stream accept": acceptedStream{}, "inbox dead": []deadReport{}, "inbox retry": map[string]any{"retry_asked": []string{}},
		"setup": "The documents of `outbox create`, `stream create` and `slot create`, one after the other.",
	}
	verified["consumers"] = []effects.Balance{}
	verified["consumers_gone"] = []string{}
	verified["inbox_warnings"] = []inboxrow.Warning{}
	notes := map[string]string{
		"discarded": "event ids", "consumers": "only with --inbox-url", "inbox_warnings": "only with --inbox-url",
		"consumers_gone": "only with --inbox-url: the registered services that have no JetStream consumer",
		"retry_asked":    "event ids", "balanced": "the table and the stream are consistent", "table_rows": "rows compared",
		"examples": "up to 100 events for each count, under its key", "untold": "what could not be determined",
		"waiting_wal_bytes": "WAL that the slot has not confirmed", "removed": "missing events that the stream once had",
		"rolled_back": "stored events whose transactions a failover or restore undid",
	}
	for _, line := range balanceLines {
		notes[line.kind.String()] = "events: " + cmp.Or(line.text, "in the stream")
	}
	a, p := &app{shared: newSharedSettings()}, reference.New(t, "JSON output")
	p.Text("With `--json` a command prints these keys on stdout; `tail` and `status --watch` print one document per line.",
		"Releases add keys and never remove one.", "`null` means unknown or none, and a time is an RFC 3339 string.")
	for name, document := range documents {
		p.Reserve("relay "+name, document)
	}
	for name, c := range leaves(a.commands()) {
		if !slices.Contains(c.VisibleFlags(), cli.Flag(flagOf{a.shared.json, true})) {
			continue
		}
		switch document := documents[name].(type) {
		case nil:
			t.Errorf("relay %s has --json: add its document to this test", name)
		case string:
			p.Text("## relay "+name, "", document)
		default:
			p.Keys("relay "+name, document, notes)
		}
	}
	p.Check("json.md")
}
