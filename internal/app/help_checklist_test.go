package app

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/test/reference"
)

// checklistCommand returns the production checklist's line for a command, without its connections, which the help's
// examples take from variables, and without its names. The stream's size is the checklist's own example.
func checklistCommand(t *testing.T, command string) string {
	t.Helper()
	page := reference.Checklist(t, nil)
	line := regexp.MustCompile("(?m)(?:^|[`(])(" + command + " --[^`)\n]+)").FindStringSubmatch(page)
	if line == nil {
		t.Fatalf("the checklist does not run %s", command)
	}
	omitted := regexp.MustCompile(` --(database-url|nats-url|table|publication|stream|subject) \S+|"`)
	return omitted.ReplaceAllString(line[1], "")
}

func TestHelpShowsTheChecklistsCommands(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"relay setup", "relay run", "relay outbox create", "relay outbox ddl"} {
		if want := checklistCommand(t, command); !slices.Contains(examples[command], want) {
			t.Errorf("the help of %s lacks the checklist's %q", command, want)
		}
	}
}

// The ages of rows, messages and the inbox's ids depend on each other. Whoever copies another age from the help, and
// the rest from the checklist, can have an event take effect twice.
func TestHelpHasTheChecklistsAges(t *testing.T) {
	t.Parallel()
	age := func(command, flag string) string {
		_, rest, _ := strings.Cut(checklistCommand(t, command), " --"+flag+" ")
		value, _, _ := strings.Cut(rest, " ")
		return value
	}
	rowAge, messageAge := age("relay run", "retention"), age("relay setup", "max-age")
	want := map[string]string{"retention": rowAge, "older-than": rowAge, "max-age": messageAge}

	// An age stands either in an example, or in the description of its flag.
	mention := regexp.MustCompile(`--(retention|older-than|max-age) (?:AGE [^-]*?for example )?(\d\w*)`)
	seen := map[string]bool{}
	for name := range leaves((&app{shared: newSharedSettings()}).commands()) {
		help := strings.Join(strings.Fields(relay(t, nil, name+" --help").stdout), " ")
		for _, m := range mention.FindAllStringSubmatch(help, -1) {
			flag, got := m[1], m[2]
			seen[flag] = true
			if got != want[flag] {
				t.Errorf("the help of relay %s has %q, and the checklist has %q", name, m[0], want[flag])
			}
		}
	}
	if len(seen) != len(want) {
		t.Errorf("only %v were found: is the search broken?", seen)
	}
}

// A table keeps the default of its id, so even a first trial should get the checklist's.
func TestHelpCreatesTablesWithOrderedIDs(t *testing.T) {
	t.Parallel()
	createsTable := regexp.MustCompile(`relay (setup|outbox create|outbox ddl)[^&]*`)
	for _, lines := range examples {
		for _, line := range lines {
			call := createsTable.FindString(line)
			if call != "" && !strings.Contains(call, "--inbox") && !strings.Contains(call, "--ordered-ids") {
				t.Errorf("%q lacks --ordered-ids", line)
			}
		}
	}
}
