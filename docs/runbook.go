// Package docs (which applications need not import) has the runbook of this version, for the page of a relay and for
// relay explain.
package docs

import (
	_ "embed"
	"regexp"
	"strings"
)

// Runbook is runbook.md.
//
//go:embed runbook.md
var Runbook string

// Glossary is reference/glossary.md, which defines the terms that the runbook links to.
//
//go:embed reference/glossary.md
var Glossary string

var notInAnchors = regexp.MustCompile(`[^a-z0-9 _-]`)

// Section returns a section of the runbook, with those below it. anchor is its heading as links name it; without such a
// section the text is empty.
func Section(anchor string) string {
	var b strings.Builder
	depth := 0 // of the heading; 0: not found yet
	for line := range strings.Lines(Runbook) {
		title := strings.TrimLeft(line, "#")
		if level := len(line) - len(title); level > 0 {
			if depth > 0 && level <= depth {
				break
			}
			name := notInAnchors.ReplaceAllString(strings.ToLower(strings.TrimSpace(title)), "")
			if depth == 0 && strings.ReplaceAll(name, " ", "-") == anchor {
				depth = level
			}
		}
		if depth > 0 {
			b.WriteString(line)
		}
	}
	return strings.TrimSpace(b.String())
}

// Meaning returns what the tables of the runbook say about a code, "" if they do not have it.
//
// Deprecated: relay explain prints a code's row together with its section.
func Meaning(code string) string {
	for line := range strings.Lines(Runbook) {
		cells := strings.Split(strings.Trim(strings.TrimSpace(line), "|"), " | ")
		if len(cells) > 1 && strings.Contains(cells[0], "`"+code+"`") {
			return strings.TrimSpace(cells[len(cells)-1])
		}
	}
	return ""
}
