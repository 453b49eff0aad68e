package runbook

import (
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/docs"
)

// glossaryMeaning reads a term's meaning from the glossary, without the code under test.
func glossaryMeaning(t *testing.T, anchor string) string {
	t.Helper()
	_, rest, found := strings.Cut(docs.Glossary, `<a id="`+anchor+`">`)
	if !found {
		t.Fatalf("the glossary has no anchor %s", anchor)
	}
	return strings.TrimSpace(strings.Split(rest, "|")[1])
}

// An entry is read alone, so it has the meaning of each term that it links to: once, and no other.
func TestEntryDefinesItsTerms(t *testing.T) {
	t.Parallel()
	link := regexp.MustCompile(`glossary\.md#([a-z-]+)`)
	links := link.FindAllStringSubmatch(docs.Runbook, -1)
	if len(links) == 0 {
		t.Fatal("the runbook links to no term")
	}
	for _, name := range Names() {
		topic, _ := find(name)
		source := topic.meaning + docs.Section(topic.section)
		entry, _ := Lookup(name)
		if link.MatchString(entry.Text) {
			t.Errorf("%s sends its reader to the glossary:\n%s", name, entry.Text)
		}
		for _, term := range links {
			want := 0
			if strings.Contains(source, term[0]+")") {
				want = 1
			}
			if got := strings.Count(entry.Text, ": "+glossaryMeaning(t, term[1])); got != want {
				t.Errorf("%s defines %s %d times, want %d", name, term[1], got, want)
			}
		}
	}
}

func TestPageDefinesItsTerms(t *testing.T) {
	t.Parallel()
	text, terms, _ := strings.Cut(Page(), "\n## Terms\n")
	if !strings.Contains(text, "[leader](#terms)") || strings.Contains(text, "glossary.md#") {
		t.Error("the page's terms do not link to its own list")
	}
	if !strings.Contains(terms, "- leader: "+glossaryMeaning(t, "leader")) {
		t.Errorf("the list lacks the leader:\n%s", terms)
	}
}
