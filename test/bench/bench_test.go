package main

import (
	"bytes"
	"encoding/xml"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// copyPages copies the resultPages into a temporary repository, and returns its root and their texts.
func copyPages(t *testing.T) (root string, texts map[string]string) {
	t.Helper()
	root, texts = t.TempDir(), map[string]string{}
	for _, page := range resultPages() {
		text, err := os.ReadFile(filepath.Join("../..", page))
		path := filepath.Join(root, page)
		if err := errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, text, 0o600)); err != nil {
			t.Fatal(err)
		}
		texts[page] = string(text)
	}
	return root, texts
}

// Whichever page --write names, each table is replaced where it stands.
func TestPagesTakeEveryPart(t *testing.T) {
	result := &table{Caption: "Caption.", columns: []column{{"a", 1}, {"b", 0}, {"c", onlyJSON}}}
	result.add("row", 1.26, unknown(), 3)
	result.addFor(setup{against: true}, "a release", 1, 2, 3)
	small := *result
	small.variant = "-250"
	for _, named := range resultPages() {
		t.Run(named, func(t *testing.T) {
			root, texts := copyPages(t)
			t.Chdir(root)
			for _, part := range slices.Repeat(partNames(), 2) {
				if err := result.writeInto(named, part); err != nil {
					t.Fatal(err)
				}
			}
			if err := small.writeInto(named, "sustained"); err != nil {
				t.Fatal(err)
			}
			if result.writeInto(named, "absent") == nil {
				t.Error("wrote a part without markers")
			}
			for page, text := range texts {
				want := regexp.MustCompile(`(?s)(<!-- bench:\S+ -->\n).*?(<!--)`).
					ReplaceAllString(text, "${1}Caption.\nMeasured on "+machine()+".\n\n| | a | b |\n|---|---:|---:|\n| row | 1.3 | |\n$2")
				if got, err := os.ReadFile(page); err != nil || string(got) != want {
					t.Errorf("%s: %v\n%s", page, err, got)
				}
			}
		})
	}
}

func TestAnotherPageStandsAlone(t *testing.T) {
	root, _ := copyPages(t)
	const begin, end = "<!-- bench:backlog -->\n", "<!-- /bench:backlog -->\n"
	path := filepath.Join(root, "docs", "mine.md")
	result := &table{Caption: "Caption."}
	if err := errors.Join(os.WriteFile(path, []byte(begin+end), 0o600), result.writeInto(path, "backlog")); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != begin+"Caption.\n"+end {
		t.Errorf("%v\n%s", err, got)
	}
	if result.writeInto(path, "ceiling") == nil {
		t.Error("wrote a part into a page that --write has not named")
	}
}

func TestPageOmitsDetails(t *testing.T) {
	result := &table{columns: []column{{"lag s", 1}, {"load average", 1}}}
	result.add("until 5m0s", 1, 2)
	result.add("the worst", 3, 4)
	want := "\nMeasured on " + machine() + ".\n\n| | lag s |\n|---|---:|\n| the worst | 3.0 |\n"
	if got := result.forPage("sustained").String(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestWorstPeriodHasTheLowestRate(t *testing.T) {
	got := worst([]period{{written: 5000, lag: 0.9, rss: 60}, {written: 4000, lag: 0.2, rss: 90}})
	if want := (period{written: 4000, lag: 0.9, rss: 90}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// A machine that slows down from turn to turn changes no ratio, and no contender is always first.
func TestTurnsCancelDrift(t *testing.T) {
	var order []int
	all, err := inTurns(3, []string{"a", "b"}, func(turn, i int) (figure, error) {
		order = append(order, i)
		return figure((1 + turn) * (1 + i)), nil
	})
	if err != nil || !slices.Equal(order, []int{0, 1, 1, 0, 0, 1}) {
		t.Fatal(order, err)
	}
	itself := func(f figure) figure { return f }
	if m, ratio := median(all[1], itself), medianRatio(all[1], all[0], itself); m != 4 || ratio != 2 {
		t.Errorf("median %v and ratio %v of %v", m, ratio, all)
	}
}

// The gaps of a Poisson process are exponential, so 1 - 1/e of them are below their mean.
func TestRandomArrivalsKeepTheRate(t *testing.T) {
	const n, mean = 10_000, 2 * time.Millisecond
	due := atRandom(mean, n+1)
	short := 0
	for i := range n {
		if due(i+1)-due(i) < mean {
			short++
		}
	}
	if got := due(n) / n; (got - mean).Abs() > mean/20 {
		t.Errorf("the mean gap is %v, want %v", got, mean)
	}
	if short < 6100 || short > 6500 {
		t.Errorf("%d of %d gaps are below the mean, want 63 %%", short, n)
	}
}

// A burst of any size arrives one delay later.
func TestDelayDoesNotLimitThroughput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const delay = 35 * time.Millisecond
		client, from := net.Pipe()
		to, server := net.Pipe()
		go forward(t.Context(), from, to, delay)
		sent, began := bytes.Repeat([]byte("0123456"), 1<<20), time.Now()
		for piece := range slices.Chunk(sent, 1000) {
			if _, err := client.Write(piece); err != nil {
				t.Fatal(err)
			}
		}
		client.Close()
		if got, err := io.ReadAll(server); err != nil || !bytes.Equal(got, sent) || time.Since(began) != delay {
			t.Errorf("%d of %d bytes after %v: %v", len(got), len(sent), time.Since(began), err)
		}
	})
}

// relay publishes the payload as it is, and Debezium as a JSON string.
func TestLatencyIsReadFromEitherPayload(t *testing.T) {
	for _, payload := range []string{`{"sent": 1000, "text": "x"}`, `"{\"sent\": 1000, \"text\": \"x\"}"`} {
		if ms, err := latencyOf([]byte(payload), time.UnixMicro(3500)); err != nil || ms != 2.5 {
			t.Errorf("%s: %v ms, %v", payload, ms, err)
		}
	}
}

func TestChartScalesItsBars(t *testing.T) {
	result := &table{columns: []column{{"events/s", 0}}}
	result.add("a < b", 100)
	result.add("unknown", unknown())
	result.add("c", 400)
	var svg struct {
		Text []string `xml:"text"`
		Bars []struct {
			Width int `xml:"width,attr"`
		} `xml:"rect"`
	}
	err := xml.Unmarshal(chart(map[string]*table{"backlog": result}), &svg)
	if err != nil || len(svg.Bars) != 2 || svg.Bars[1].Width != 4*svg.Bars[0].Width || !slices.Contains(svg.Text, "a < b: 100") {
		t.Errorf("%+v, %v", svg, err)
	}
}

func TestTrendNamesWhatGrows(t *testing.T) {
	settled := period{lag: 0.1, table: 4000, ledger: 150, rss: 60}
	for want, last := range map[string]period{
		"stay level":       {lag: 1, table: 4400, ledger: 100, rss: 70},
		": lag, ledger.":   {lag: 2, table: 4000, ledger: 200, rss: 60},
		": table, memory.": {lag: 0.1, table: 6000, ledger: 150, rss: 90},
	} {
		if got := trend(settled, last); !strings.Contains(got, want) {
			t.Errorf("%+v: %s, want %s", last, got, want)
		}
	}
}

func TestUsage(t *testing.T) {
	for arg, want := range map[string]string{
		"--parts=x": `--parts "x"`, "--parts=debezium": "needs --debezium", "--rtt=70": `--rtt "70"`, "--turns=0": "--turns", "--write=absent": "absent",
		"--parts=debezium-cost":                    "debezium-cost needs --debezium",
		"--parts=heal --sustain=1s":                "--sustain",
		"--repair --markdown --svg=chart.svg more": `unexpected argument "more"`,
	} {
		if err := command(io.Discard).RunContext(t.Context(), strings.Fields("bench "+arg)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", arg, err, want)
		}
	}
}
