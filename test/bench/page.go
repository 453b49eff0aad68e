package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
)

// details returns how the names of those columns and rows of a part begin that the page omits: what follows from other figures,
// or serves only to diagnose a run. A column stays if the page shows a ratio of it, or the ratio would seem to belong to
// another column.
func details(part string) []string {
	return map[string][]string{
		"backlog":   {"load", "allocations"},
		"ceiling":   {rowSync, rowWoken, "CPU", "NATS", "PostgreSQL", "p50", "p99", "% of a core"},
		"sustained": {"until", "oldest row", "load average"},
		"shapes":    {"events"},
		"latency":   {"p99 above"},
		"migration": {"peak MiB"},
		"cost":      {"events/s"},
		"audit":     {"outbox blocks", "its largest", "its CPU", "relay's largest", "the sweep"},
		"commands":  {"CPU"},
		"consumer":  {"of the ceiling"},
		"effects":   {"CPU"},
	}[part]
}

// writeInto replaces the text between a part's markers in a page.
func (t *table) writeInto(path, part string) error {
	page, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	begin, end := "<!-- bench:"+part+t.variant+" -->", "<!-- /bench:"+part+t.variant+" -->"
	before, rest, _ := strings.Cut(string(page), begin)
	_, after, found := strings.Cut(rest, end)
	if !found {
		return fmt.Errorf("%s lacks the markers %s and %s", path, begin, end)
	}
	return os.WriteFile(path, []byte(before+begin+"\n"+t.forPage(part).String()+end+after), 0o644)
}

// forPage returns the table without its details, and without the rows of --against.
func (t *table) forPage(part string) *table {
	detail := func(name string) bool {
		return slices.ContainsFunc(details(part), func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	}
	own := *t
	if len(t.Rows) > 0 { // The page's tables come from different runs, and so from different machines.
		own.Caption += "\nMeasured on " + machine() + "."
	}
	own.Rows = slices.DeleteFunc(slices.Clone(t.Rows), func(r row) bool { return r.against || detail(r.Name) })
	own.columns = slices.DeleteFunc(slices.Clone(t.columns), func(c column) bool { return detail(c.name) })
	return &own
}
