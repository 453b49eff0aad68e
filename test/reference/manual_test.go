package reference

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, path))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// The README's figures are rounded, since the machine's speed drifts.
func TestReadmeRepeatsMeasuredFigures(t *testing.T) {
	t.Parallel()
	figure := func(page, pattern string) float64 {
		m := regexp.MustCompile(pattern).FindStringSubmatch(read(t, page))
		if m == nil {
			t.Fatalf("%s has no %s", page, pattern)
		}
		n, err := strconv.ParseFloat(strings.ReplaceAll(m[1], " ", ""), 64)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	bold := func(unit string) string { return `\*\*([\d .]+) ` + unit + `\*\*` }
	// after matches the figure that follows so many other cells in a row.
	after := func(row string, cells int) string {
		return regexp.QuoteMeta(row) + `[^|]*` + strings.Repeat(`\|[^|]*`, cells) + `\| ([\d.]+)`
	}
	const relay, poller = "| 1000/s: relay", "| 1000/s: a poller that deletes"
	for claim, cell := range map[string]string{
		bold("events/s"):         `(?s)bench:backlog.*?\| loopback \| (\d+)`,
		bold("events a second"):  `(?s)bench:sustained -->\n(\d+) events/s`,
		bold("ms"):               `(?s)bench:latency.*?\| loopback \| \d+ \| ([\d.]+)`,
		bold("transactions/s"):   after("| `Handle`", 0),
		bold("handled events/s"): after("| `HandleBatch`", 0),

		after("| median delay", 0):          after(relay, 4),
		after("| median delay", 1):          after(poller, 4),
		after("| median delay", 2):          after("| Debezium, defaults", 3),
		`or (\d+) ms if it polls`:           after("| Debezium, `poll", 3),
		after("| WAL per event", 2):         after("| Debezium, defaults", 1),
		after("| PostgreSQL's CPU time", 0): after(relay, 2),
		after("| PostgreSQL's CPU time", 1): after(poller, 2),
		after("| PostgreSQL's CPU time", 2): after("| Debezium, defaults", 2),
		after("| WAL per event", 0):         after(relay, 0),
		after("| WAL per event", 1):         after(poller, 0),
		after("| speed of publishing", 0):   after("| relay, loopback", 0),
		after("| peak memory", 0):           after("| relay, loopback", 2),
		after("| peak memory", 2):           after("| Debezium, loopback", 2),
	} {
		claimed := figure("README.md", claim)
		measured := figure("docs/performance.md", cell)
		if claimed < 0.75*measured || claimed > 1.25*measured {
			t.Errorf("the README is stale: %s is %v, and docs/performance.md says %v", claim, claimed, measured)
		}
	}
}

// TestGuideShowsRealOutput keeps the guide true.
func TestReadmeShowsTheGuidesOutput(t *testing.T) {
	t.Parallel()
	layout := func(page string) string {
		status := regexp.MustCompile("(?s)\\$ relay status\n.*?```").FindString(read(t, page))
		return strings.Join(regexp.MustCompile(`\b[A-Za-z]{4,}\b`).FindAllString(status, -1), " ")
	}
	if shown := layout("README.md"); shown == "" || shown != layout("docs/guide.md") {
		t.Error("the README's relay status is not the guide's")
	}
}

// The compiler checks the example, and so the README.
func TestReadmeShowsAnExample(t *testing.T) {
	t.Parallel()
	const example = "inbox/readme_test.go"
	words := func(code string) string { return strings.Join(strings.Fields(code), " ") }
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(read(t, "README.md"), -1)
	if len(blocks) == 0 {
		t.Fatal("the README shows no consumer")
	}
	for _, block := range blocks {
		if !strings.Contains(words(read(t, example)), words(block[1])) {
			t.Errorf("the README has code that %s lacks:\n%s", example, block[1])
		}
	}
}

// Operators search the runbook for the message that they see.
func TestRunbookQuotesRealMessages(t *testing.T) {
	t.Parallel()
	var source strings.Builder
	for _, pattern := range []string{"*/*.go", "internal/*/*.go", "internal/*/*/*.go"} {
		files, err := fs.Glob(os.DirFS(root), pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			if !strings.HasSuffix(file, "_test.go") {
				source.WriteString(read(t, file))
			}
		}
	}
	message, checked := regexp.MustCompile(`^[a-z]+( [A-Za-z,:]+)+$`), 0
	programs := []string{"relay", "nats", "kubectl", "systemctl", "docker"}
	for _, span := range regexp.MustCompile("`([^`\n]+)`").FindAllStringSubmatch(read(t, "docs/runbook.md"), -1) {
		switch first, _, _ := strings.Cut(span[1], " "); {
		case slices.Contains(programs, first), !message.MatchString(span[1]):
		case strings.Contains(source.String(), span[1]):
			checked++
		default:
			t.Errorf("no source file has the message %s", span[0])
		}
	}
	if checked == 0 {
		t.Error("the runbook quotes no message")
	}
}
