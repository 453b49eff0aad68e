package reference

import (
	"path"
	"regexp"
	"strings"
	"testing"
)

// go test succeeds if its pattern matches no test, so a command that lacks a test's package would seem to prove a guarantee.
func TestCommandsOfTheGuaranteesReachEachTest(t *testing.T) {
	t.Parallel()
	page := read(t, "docs/reference/guarantees.md")
	folders := map[string]bool{}
	command := regexp.MustCompile(`go (?:-C (\S+) )?test (.+?) -run `)
	for _, m := range command.FindAllStringSubmatch(page, -1) {
		for folder := range strings.FieldsSeq(m[2]) {
			folders[path.Join(m[1], folder)] = true
		}
	}
	reached := declaredTests(t, func(folder string) bool { return folders[folder] })
	named := namedTests(page)
	if len(named) == 0 {
		t.Fatal("the page names no test")
	}
	for _, name := range named {
		if !reached[name] {
			t.Errorf("no command of the page runs %s", name)
		}
	}
}
