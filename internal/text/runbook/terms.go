package runbook

import (
	"regexp"
	"slices"
	"strings"

	"github.com/relay/relay/docs"
)

var (
	termLink = regexp.MustCompile(`\[([^]]+)\]\(reference/glossary\.md#([^)]+)\)`)
	termRow  = regexp.MustCompile(`(?m)^\| <a id="([^"]+)"></a>(.+) \| (.+) \|$`)
)

// definitions returns a list with the glossary's definition of each term that a text links to, in the glossary's order.
// It is empty if the text links to none.
func definitions(text string) string {
	var linked []string
	for _, link := range termLink.FindAllStringSubmatch(text, -1) {
		anchor := link[2]
		linked = append(linked, anchor)
	}
	var list strings.Builder
	for _, row := range termRow.FindAllStringSubmatch(docs.Glossary, -1) {
		anchor, term, meaning := row[1], row[2], row[3]
		if slices.Contains(linked, anchor) {
			list.WriteString("- " + term + ": " + meaning + "\n")
		}
	}
	return list.String()
}

// withTerms replaces a text's links to the glossary, which a terminal cannot follow, by definitions below the text.
func withTerms(text string) string {
	list := definitions(text)
	if list == "" {
		return text
	}
	return strings.TrimSpace(termLink.ReplaceAllString(text, "$1")) + "\n\nTerms:\n" + list
}

// Page returns the whole runbook as Markdown for a browser. It ends with the definitions of its terms, because the
// reader may have no access to the repository.
func Page() string {
	text := termLink.ReplaceAllString(docs.Runbook, "[$1](#terms)")
	return withAddresses(text + "\n## Terms\n\n" + definitions(docs.Runbook))
}
