package reference

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Names has values for the shell variables of the production checklist, such as SCHEMA.
type Names map[string]string

// ChecklistNames returns the names that the checklist's own file sets.
func ChecklistNames(t testing.TB, page string) Names {
	t.Helper()
	names := Names{}
	assignment := regexp.MustCompile(`(?m)^(?:export )?(\w+)=(\S+)`)
	for _, m := range assignment.FindAllStringSubmatch(BlockWith(t, page, "STREAM_BYTES="), -1) {
		names[m[1]] = m[2]
	}
	return names
}

// Checklist returns docs/production.md as a shell reads it: with its names filled in, and each command on one line.
// The given names replace the page's own. New roles have the password "secret", and the logins' URLs stay variables.
func Checklist(t testing.TB, own Names) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "docs", "production.md"))
	if err != nil {
		t.Fatal(err)
	}
	page := regexp.MustCompile(`\\\n *`).ReplaceAllString(string(text), "")
	names := ChecklistNames(t, page)
	names["DELIVERY_PASSWORD"] = "secret"
	names["WATCHER_PASSWORD"] = "secret"
	maps.Copy(names, own)
	return regexp.MustCompile(`\\\$|\$\w+|\$\{\w+:\?\}`).ReplaceAllStringFunc(page, func(use string) string {
		if value, isName := names[strings.Trim(use, "${:?}")]; isName {
			return value
		}
		return strings.TrimPrefix(use, `\`)
	})
}

// Grants returns the GRANT statements that have a line of their own in a text, such as a step of the [Checklist].
func Grants(text string) []string {
	return regexp.MustCompile(`(?m)^GRANT .*;$`).FindAllString(text, -1)
}
