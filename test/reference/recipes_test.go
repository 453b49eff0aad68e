package reference

import (
	"path"
	"regexp"
	"strings"
	"testing"
)

var (
	// createsStream matches a command up to the end of its line or its code span.
	createsStream = regexp.MustCompile("(relay setup|relay stream create|nats stream add) [^`\n]*")
	// lastingFlags matches the flags of a stream that is no trial: it has an age or replicas, or belongs to a clone.
	lastingFlags = regexp.MustCompile(`--(max-age|replicas)[ =]\S|--change-setup --stream`)
	// lastingFields matches an age in Go, in YAML and in a file of variables.
	lastingFields = regexp.MustCompile(`\b(MaxAge:|maxAge:|RELAY_MAX_AGE[=:])`)
	sizeLimit     = regexp.MustCompile(`(?i)max[-_]?bytes`)
)

// unlimitedStreams returns the recipes in a file that describe a lasting stream without a size limit.
func unlimitedStreams(name, text string) (found []string) {
	for _, command := range createsStream.FindAllString(strings.ReplaceAll(text, "\\\n", ""), -1) {
		if lastingFlags.MatchString(command) && !sizeLimit.MatchString(command) {
			found = append(found, command)
		}
	}
	blocks := []Block{{Text: text}}
	if path.Ext(name) == ".md" {
		blocks = Blocks(text)
	}
	for _, block := range blocks {
		if field := lastingFields.FindString(block.Text); field != "" && !sizeLimit.MatchString(block.Text) {
			found = append(found, field)
		}
	}
	return found
}

func TestUnlimitedStreamsFindsEachForm(t *testing.T) {
	t.Parallel()
	for page, want := range map[string]int{
		"Run `relay stream create --replicas 3`, and see `--max-bytes`.": 1,
		"relay setup \\\n --max-age 7d":                                  1,
		"relay setup --change-setup --stream COPY":                       1,
		"1. Apply:\n   ```yaml\n   maxAge: 168h\n   ```\nmaxBytes":       1,
		"```go\nMaxAge: week,\nMaxBytes: size,\n```":                     0,
		"relay setup --max-age 7d \\\n --max-bytes 1GB":                  0,
		"relay setup --ordered-ids":                                      0,
	} {
		if got := unlimitedStreams("page.md", page); len(got) != want {
			t.Errorf("%s: found %q, want %d", page, got, want)
		}
	}
}

// A stream without a size limit can use up the room of the others, and doctor --production fails it.
func TestEveryRecipeLimitsItsStream(t *testing.T) {
	t.Parallel()
	forUsers := regexp.MustCompile(`^(README\.md|docs/.*\.md|examples/|deploy/|internal/app/help)`)
	isRecipe := func(name string) bool { return forUsers.MatchString(name) && !strings.HasSuffix(name, "_test.go") }
	for _, name := range sources(t, isRecipe) {
		for _, recipe := range unlimitedStreams(name, read(t, name)) {
			t.Errorf("%s: the stream of %q has no size limit", name, recipe)
		}
	}
}
