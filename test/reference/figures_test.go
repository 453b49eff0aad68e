package reference

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// roundsTo reports whether a claim such as "31 000" is the measured figure, rounded to the claim's last digit. Zeros at the end
// of a whole number are no such digits, unless they are among the first two.
func roundsTo(measured float64, claim string) bool {
	claim = strings.ReplaceAll(claim, " ", "")
	claimed, err := strconv.ParseFloat(claim, 64)
	if err != nil {
		return false
	}
	whole, decimals, _ := strings.Cut(claim, ".")
	exponent := -len(decimals)
	if decimals == "" {
		significant := max(2, len(strings.TrimRight(whole, "0")))
		exponent = max(0, len(whole)-significant)
	}
	const floatError = 1e-9
	return math.Abs(measured-claimed) <= math.Pow10(exponent)/2+floatError
}

func TestOnlyRoundingIsAllowed(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		measured float64
		claim    string
		want     bool
	}{
		{30943, "31 000", true},
		{30943, "30 000", false},
		{4981, "5 000", true},
		{677, "680", true},
		{677, "676", false},
		{423, "391", false},
		{8.4, "8", true},
		{1.65, "1.7", true},
		{1.64, "1.7", false},
	} {
		if got := roundsTo(c.measured, c.claim); got != c.want {
			t.Errorf("%v rounds to %s: %t, want %t", c.measured, c.claim, got, c.want)
		}
	}
}

// benchCell is a figure in the table of a part of the benchmark.
type benchCell struct{ part, row, column string }

func (c benchCell) in(t *testing.T, page string) float64 {
	t.Helper()
	_, table, _ := strings.Cut(page, "<!-- bench:"+c.part+" -->")
	table, _, _ = strings.Cut(table, "<!--")
	column := -1
	for line := range strings.Lines(table) {
		cells := strings.Split(line, "|")
		if strings.HasPrefix(line, "| |") {
			column = slices.Index(cells, " "+c.column+" ")
		}
		if column >= 0 && strings.HasPrefix(line, "| "+c.row+" |") {
			figure, err := strconv.ParseFloat(strings.TrimSpace(cells[column]), 64)
			if err != nil {
				t.Fatalf("%+v: %v", c, err)
			}
			return figure
		}
	}
	t.Fatalf("the page has no figure %+v", c)
	return 0
}

// Each of the README's comparisons comes from one table, because the machine's speed drifts between tables.
func TestReadmeRepeatsMeasuredFigures(t *testing.T) {
	t.Parallel()
	const number = `(\d+(?:[ .]\d+)*)`
	bold := func(unit string) string { return `\*\*` + number + ` ` + unit + `\*\*` }
	// after matches the figure that follows so many other cells in a row.
	after := func(row string, cells int) string {
		return `\| ` + row + `[^|]*` + strings.Repeat(`\|[^|]*`, cells) + `\| ` + number
	}
	claims := map[string]benchCell{
		bold("events/s"):        {"backlog", "loopback", "events/s"},
		bold("events a second"): {"sustained", "the worst of 30m0s", "events/s"},

		`needs ` + number + ` times the deleting`: {"life", "**relay: the whole life**", "CPU ratio"},
		number + " times its WAL":                 {"life", "**relay: the whole life**", "WAL ratio"},
		number + " times with daily partitions":   {"life", "**relay, partitions: the whole life**", "WAL ratio"},

		number + " µs against relay's":   {"debezium-cost", "Debezium, defaults", "CPU µs"},
		number + " µs in the same run":   {"debezium-cost", "relay", "CPU µs"},
		"Its delay is " + number:         {"debezium-cost", "Debezium, defaults", "p50 ms"},
		number + " ms if it polls":       {"debezium-cost", "Debezium, `poll.interval.ms=10`", "p50 ms"},
		"a backlog " + number + " times": {"debezium", "relay, loopback", "of Debezium"},
		number + " MiB of memory":        {"debezium", "relay, loopback", "peak MiB"},
		"instead of " + number + " MiB":  {"debezium", "Debezium, loopback", "peak MiB"},
	}
	for i, contender := range []string{"relay", "a poller that deletes", "a poller that leases and keeps"} {
		row := "1000/s: " + contender
		claims[after("median delay", i)] = benchCell{"cost", row, "p50 ms"}
		claims[after("PostgreSQL's CPU time", i)] = benchCell{"cost", row, "CPU µs"}
		claims[after("WAL", i)] = benchCell{"cost", row, "WAL bytes"}
	}
	readme := read(t, "README.md")
	page := read(t, "docs/performance.md")
	for pattern, cell := range claims {
		claim := regexp.MustCompile(pattern).FindStringSubmatch(readme)
		if claim == nil {
			t.Fatalf("the README has no %s", pattern)
		}
		if measured := cell.in(t, page); !roundsTo(measured, claim[1]) {
			t.Errorf("the README says %q, but %+v is %v", claim[0], cell, measured)
		}
	}
}
