// Package runbook looks up the entries of docs/runbook.md.
//
// The tables of its section "Codes" are the only map from codes to sections: a code belongs to the first section that
// its row links to.
//
// # Tests
//
// Most of its tests are in other packages (RELAY_TEST_RUN=long adds the slow ones):
//
//	go test ./test/commands
package runbook

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/relay/relay/docs"
)

const (
	codesSection = "codes"
	repository   = "https://github.com/relay/relay/blob/main/"
)

var (
	sectionLink = regexp.MustCompile(`\[([^]]+)\]\(#([^)]+)\)`)
	pageLink    = regexp.MustCompile(`\]\([^#):][^):]*\)`)
	quotedName  = regexp.MustCompile("`(\\w+)`")
	notInKeys   = regexp.MustCompile(`[^a-z0-9]`)
	notInAnchor = regexp.MustCompile(`[^a-z0-9 _-]`)
)

// topic is what a reader can look up: a code or an alert with its row, or a section.
type topic struct {
	name    string
	meaning string // "" if the section says all
	section string // its anchor; "" if the row says all
}

// topics has the rows first, so that a code wins over the section with the same name.
var topics = sync.OnceValue(func() (all []topic) { //nolint:gochecknoglobals // constant
	for line := range strings.Lines(docs.Section(codesSection)) {
		cells := strings.Split(strings.Trim(line, "| \n"), " | ")
		if len(cells) < 2 {
			continue
		}
		row := topic{meaning: cells[len(cells)-1]}
		if link := sectionLink.FindStringSubmatch(row.meaning); link != nil {
			row.section = link[2]
			if link[0] == row.meaning {
				row.meaning = ""
			}
		}
		for _, name := range quotedName.FindAllStringSubmatch(cells[0], -1) {
			row.name = name[1]
			all = append(all, row)
		}
	}
	for _, anchor := range anchors(docs.Runbook) {
		all = append(all, topic{name: anchor, section: anchor})
	}
	return all
})

// anchors returns the headings of a text as links name them.
func anchors(text string) (all []string) {
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, "#") {
			title := notInAnchor.ReplaceAllString(strings.ToLower(line), "")
			all = append(all, strings.ReplaceAll(strings.TrimSpace(title), " ", "-"))
		}
	}
	return all
}

// find returns the topic with a name: a code, an alert or a section. It ignores case, punctuation and the alerts'
// prefix Relay, so "Slot danger", slot-danger and RelaySlotDanger all find slot_danger. So does a link to that section,
// as the log and the alerts have it, because only the part after a # counts. A singular also finds its plural.
func find(name string) (topic, bool) {
	name = name[strings.LastIndex(name, "#")+1:]
	key := func(name string) string { return notInKeys.ReplaceAllString(strings.ToLower(name), "") }
	for _, want := range []string{key(name), strings.TrimPrefix(key(name), "relay"), key(name) + "s"} {
		for _, t := range topics() {
			if key(t.name) == want {
				return t, true
			}
		}
	}
	return topic{}, false
}

// Names returns the codes, the alerts that have a row, and the anchors of the sections.
func Names() (names []string) {
	for _, t := range topics() {
		names = append(names, t.name)
	}
	return names
}

// SectionOf returns the anchor of a code's section, which is that of the table if it has no other.
func SectionOf(code string) string {
	for _, t := range topics() {
		if t.name == code && t.section != "" {
			return t.section
		}
	}
	return codesSection
}

// Entry is what the runbook says about one name, for a terminal.
type Entry struct {
	Text string
	See  []string // the anchors of the other sections to which Text refers
}

// Lookup returns the entry of a code, an alert or a section, with its links rewritten for a terminal. A link to a
// section becomes its text between asterisks, and the section is listed in See unless the entry contains it. A link to
// the glossary becomes a definition below the text, and one to another page an address in the repository.
func Lookup(name string) (e Entry, found bool) {
	t, found := find(name)
	if !found {
		return e, false
	}
	if t.meaning != "" {
		e.Text = t.name + ": " + t.meaning + "\n\n"
	}
	if t.section != "" {
		e.Text += docs.Section(t.section)
	}
	printed := anchors(e.Text)
	for _, link := range sectionLink.FindAllStringSubmatch(e.Text, -1) {
		anchor := link[2]
		if !slices.Contains(printed, anchor) && !slices.Contains(e.See, anchor) {
			e.See = append(e.See, anchor)
		}
	}
	e.Text = strings.TrimSpace(withAddresses(withTerms(sectionLink.ReplaceAllString(e.Text, "*$1*"))))
	return e, true
}

// withAddresses turns the links to other pages, which the binary does not have, into addresses in the repository.
func withAddresses(text string) string {
	return pageLink.ReplaceAllStringFunc(text, func(link string) string {
		return "](" + repository + path.Join("docs", strings.Trim(link, "]()")) + ")"
	})
}
