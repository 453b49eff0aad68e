package main

import (
	"fmt"
	"os"
	"path/filepath"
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
		"shared":    {"relay µs"},
		"shapes":    {"events"},
		"latency":   {"p99 above", "floor's p99", "70ms", clusterLabel + "1ms"},
		"migration": {"peak MiB"},
		"cost":      {"events/s"},
		"audit":     {"outbox blocks", "its largest", "its CPU", "relay's largest", "the sweep"},
		"commands":  {"CPU"},
		"consumer":  {"of the ceiling"},
		"effects":   {"CPU"},
	}[part]
}

// resultPages returns the repository's pages that have the tables. Each table is on one of them.
func resultPages() []string {
	return []string{"docs/performance.md", "test/bench/README.md"}
}

// pagesFor returns the pages that --write changes: all resultPages if path is one of them, and otherwise only path.
func pagesFor(path string) ([]string, error) {
	absolute, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	for _, named := range resultPages() {
		root, found := strings.CutSuffix(filepath.ToSlash(absolute), "/"+named)
		if !found {
			continue
		}
		var pages []string
		for _, page := range resultPages() {
			pages = append(pages, filepath.FromSlash(root+"/"+page))
		}
		return pages, nil
	}
	return []string{path}, nil
}

// writeInto replaces the text between a part's markers, in the page of pagesFor that has them.
func (t *table) writeInto(path, part string) error {
	pages, err := pagesFor(path)
	if err != nil {
		return err
	}
	begin, end := "<!-- bench:"+part+t.variant+" -->", "<!-- /bench:"+part+t.variant+" -->"
	for _, page := range pages {
		text, err := os.ReadFile(page)
		if err != nil {
			return err
		}
		before, rest, _ := strings.Cut(string(text), begin)
		if _, after, found := strings.Cut(rest, end); found {
			return os.WriteFile(page, []byte(before+begin+"\n"+t.forPage(part).String()+end+after), 0o644)
		}
	}
	return fmt.Errorf("the markers %s and %s are not in %s", begin, end, strings.Join(pages, " or "))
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
