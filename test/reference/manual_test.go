package reference

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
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

const (
	pythonSource     = "clients/python/src/relay_inbox/*.py"
	typescriptSource = "clients/typescript/src/*.ts"
)

// sourceOf returns the text of the matching files, without the tests.
func sourceOf(t *testing.T, patterns ...string) string {
	t.Helper()
	var source strings.Builder
	for _, pattern := range patterns {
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
	return source.String()
}

func TestBothPackagesHaveTheRunbooksPhrases(t *testing.T) {
	t.Parallel()
	_, entry, _ := strings.Cut(read(t, "docs/runbook.md"), "### A service in Python or TypeScript is stalled")
	entry, _, _ = strings.Cut(entry, "\n#")
	rows := regexp.MustCompile("(?m)^\\| `([^`]+)`").FindAllStringSubmatch(entry, -1)
	if len(rows) == 0 {
		t.Fatal("the runbook has no phrases")
	}
	for _, files := range []string{pythonSource, typescriptSource} {
		source := sourceOf(t, files)
		for _, row := range rows {
			if !strings.Contains(source, row[1]) {
				t.Errorf("%s lack the phrase %q", files, row[1])
			}
		}
	}
}

// Operators search the runbook for the message that they see.
func TestRunbookQuotesRealMessages(t *testing.T) {
	t.Parallel()
	source := sourceOf(t, "*/*.go", "internal/*/*.go", "internal/*/*/*.go", pythonSource)
	message, checked := regexp.MustCompile(`^[a-z]+( [A-Za-z,:]+)+$`), 0
	programs := []string{"relay", "nats", "kubectl", "systemctl", "docker"}
	for _, span := range regexp.MustCompile("`([^`\n]+)`").FindAllStringSubmatch(read(t, "docs/runbook.md"), -1) {
		switch first, _, _ := strings.Cut(span[1], " "); {
		case slices.Contains(programs, first), !message.MatchString(span[1]):
		case strings.Contains(source, span[1]):
			checked++
		default:
			t.Errorf("no source file has the message %s", span[0])
		}
	}
	if checked == 0 {
		t.Error("the runbook quotes no message")
	}
}
