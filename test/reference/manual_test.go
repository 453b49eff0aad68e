package reference

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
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

func TestReadmeRepeatsMeasuredFigures(t *testing.T) {
	t.Parallel()
	figures := regexp.MustCompile(`(?s)\*\*([\d ]+) events/s\*\*.*?\*\*([\d.]+) ms\*\*.*?p99 ([\d.]+) ms`).FindStringSubmatch(read(t, "README.md"))
	if figures == nil {
		t.Fatal("the README has no throughput and latency")
	}
	for _, cells := range []string{"| loopback | " + strings.ReplaceAll(figures[1], " ", "") + " |", "| " + figures[2] + " | " + figures[3] + " |"} {
		if !strings.Contains(read(t, "docs/performance.md"), cells) {
			t.Errorf("the README is stale: docs/performance.md has no row with %s", cells)
		}
	}
}

// Operators search the runbook for the message that they see.
func TestRunbookQuotesRealMessages(t *testing.T) {
	t.Parallel()
	var source strings.Builder
	for _, pattern := range []string{"*/*.go", "internal/*/*.go"} {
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
	for _, span := range regexp.MustCompile("`([^`\n]+)`").FindAllStringSubmatch(read(t, "docs/runbook.md"), -1) {
		switch first, _, _ := strings.Cut(span[1], " "); {
		case first == "relay", first == "nats", first == "kubectl", !message.MatchString(span[1]):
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
