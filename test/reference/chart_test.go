package reference

import (
	"fmt"
	"html"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const chartFile = "docs/pictures/comparison.svg"

// panel shows some rows and columns of one table. Bars of different tables share no scale, because the machine's speed
// drifts between runs.
type panel struct {
	title    string
	part     string
	rows     []string
	measures []measure
}

// measure is a column of a table, and its heading in the chart.
type measure struct{ column, heading string }

func chartPanels() []panel {
	delay := measure{"p50 ms", "median delay, ms"}
	cpu := measure{"CPU µs", "PostgreSQL's CPU µs per event"}
	wal := measure{"WAL bytes", "WAL bytes per event"}
	return []panel{{
		title: "INSERT and delivery",
		part:  "cost",
		rows: []string{
			"1000/s: relay",
			"1000/s: relay, random ids",
			"1000/s: a poller that deletes",
			"1000/s: a poller that leases and keeps",
		},
		measures: []measure{cpu, wal, delay},
	}, {
		title: "The whole life of an event",
		part:  "life",
		rows: []string{
			"**relay: the whole life**",
			"**relay, partitions: the whole life**",
			"**a poller that deletes: the whole life**",
		},
		measures: []measure{cpu, wal},
	}, {
		title: "Debezium Server: a steady flow",
		part:  "debezium-cost",
		rows: []string{
			"relay",
			"relay without its constraint",
			"a poller that deletes",
			"Debezium, defaults",
			"Debezium, `poll.interval.ms=10`",
		},
		measures: []measure{cpu, wal, delay},
	}, {
		title: "Debezium Server: a backlog",
		part:  "debezium",
		rows:  []string{"relay, loopback", "Debezium, loopback"},
		measures: []measure{
			{"CPU µs", "its own CPU µs per event"},
			{"peak MiB", "peak memory, MiB"},
			{"of Debezium", "relative rate (more is better)"},
		},
	}}
}

// The chart's layout, in pixels.
const (
	margin       = 16
	lineHeight   = 22
	labelWidth   = 230
	measureWidth = 200
	longestBar   = 135 // leaves room for the figure beside it
	barHeight    = 14
	chartWidth   = 2*margin + labelWidth + 3*measureWidth
)

// chartStyle gives the chart a background of its own, so that it stays readable where a page's theme differs from the
// browser's.
const chartStyle = `<style>
text { font: 13px Helvetica, Arial, sans-serif; fill: #1f2328 }
.title { font-size: 15px; font-weight: bold }
.note { font-size: 12px; fill: #59636e }
.background { fill: #ffffff }
.relay { fill: #0969da }
.other { fill: #8c959f }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 }
  .note { fill: #9198a1 }
  .background { fill: #0d1117 }
  .relay { fill: #4493f8 }
  .other { fill: #6e7681 }
}
</style>
`

// chart is the body of an SVG under construction. Each y is the baseline of a line of text.
type chart struct{ svg strings.Builder }

func (c *chart) text(x, y int, class, text string) {
	fmt.Fprintf(&c.svg, `<text x="%d" y="%d" class="%s">%s</text>`+"\n", x, y, class, html.EscapeString(text))
}

// bars draws a bar for each row, from the line y down. They begin at zero, and the highest figure has the longest bar.
func (c *chart) bars(x, y int, rows []string, figures []float64) {
	for i, figure := range figures {
		class := "other"
		if strings.HasPrefix(rowLabel(rows[i]), "relay") {
			class = "relay"
		}
		width := max(1, longestBar*figure/slices.Max(figures)) // a narrower bar would look like none
		top := y - barHeight + 2
		fmt.Fprintf(&c.svg, `<rect x="%d" y="%d" width="%.1f" height="%d" class="%s"/>`+"\n",
			x, top, width, barHeight, class)
		c.text(x+int(width)+6, y, "figure", strconv.FormatFloat(figure, 'f', -1, 64))
		y += lineHeight
	}
}

// panel draws a panel from the line y down, and returns the line of the next one.
func (c *chart) panel(t *testing.T, page string, p panel, y int) int {
	t.Helper()
	headings := y + lineHeight
	firstRow := headings + lineHeight
	c.text(margin, y, "title", p.title)
	for i, row := range p.rows {
		c.text(margin, firstRow+i*lineHeight, "label", rowLabel(row))
	}
	for i, m := range p.measures {
		var figures []float64
		for _, row := range p.rows {
			figures = append(figures, benchCell{p.part, row, m.column}.in(t, page))
		}
		x := margin + labelWidth + i*measureWidth
		c.text(x, headings, "note", m.heading)
		c.bars(x, firstRow, p.rows, figures)
	}
	return firstRow + (len(p.rows)+1)*lineHeight
}

// rowLabel returns a row's name without its markup, and without what all rows of its panel have in common.
func rowLabel(row string) string {
	return strings.NewReplacer("**", "", "`", "", "1000/s: ", "", ": the whole life", "", ", loopback", "").Replace(row)
}

// drawChart returns the SVG for the tables of a page.
func drawChart(t *testing.T, page string) string {
	t.Helper()
	var body chart
	y := margin + lineHeight/2
	for _, p := range chartPanels() {
		y = body.panel(t, page, p, y)
	}
	body.text(margin, y, "note", "Each panel is a run of its own, and each column has its own scale. "+
		"Less is better, except for the rate.")
	size := fmt.Sprintf(`width="%[1]d" height="%[2]d" viewBox="0 0 %[1]d %[2]d"`, chartWidth, y+margin)
	return "<!-- Generated by `go generate ./docs`. Do not edit. -->\n" +
		`<svg xmlns="http://www.w3.org/2000/svg" ` + size + ">\n" +
		chartStyle +
		`<rect width="100%" height="100%" rx="6" class="background"/>` + "\n" +
		body.svg.String() +
		"</svg>\n"
}

func TestReferenceChartHasTheMeasuredFigures(t *testing.T) {
	t.Parallel()
	want := drawChart(t, read(t, "docs/performance.md"))
	if *update {
		if err := os.WriteFile(filepath.Join(root, chartFile), []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if read(t, chartFile) != want {
		t.Errorf("%s is stale: run go generate ./docs", chartFile)
	}
}
