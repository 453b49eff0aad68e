package inboxrow

import (
	"bytes"
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"testing"
	"time"
)

// historyCase is a case of clients/testdata/history.json, which the packages for Python and TypeScript run too.
type historyCase struct {
	Name     string
	Stored   json.RawMessage
	Consumer struct {
		Created, At time.Time
		Filter      []string
		Sequence    uint64
	}
	Want json.RawMessage
}

func historyCases(t *testing.T, group string) []historyCase {
	t.Helper()
	text, err := os.ReadFile("../../../clients/testdata/history.json")
	if err != nil {
		t.Fatal(err)
	}
	timeOfDay := regexp.MustCompile(`"(\d\d:\d\d:\d\d)"`)
	text = timeOfDay.ReplaceAll(text, []byte(`"2027-01-15T${1}Z"`))
	var groups map[string][]historyCase
	if err := json.Unmarshal(text, &groups); err != nil {
		t.Fatal(err)
	}
	if len(groups[group]) == 0 {
		t.Fatalf("the group %s has no cases", group)
	}
	return groups[group]
}

// wanted returns the history after the case's check. It fails the test if that has a key that Go does not know.
func (c *historyCase) wanted(t *testing.T) History {
	t.Helper()
	column := c.Want
	if string(column) == "null" {
		column = c.Stored
	}
	decoder := json.NewDecoder(bytes.NewReader(column))
	decoder.DisallowUnknownFields()
	var h History
	if err := decoder.Decode(&h); err != nil {
		t.Fatalf("%s: %v", c.Name, err)
	}
	return h
}

func TestSharedCasesOfPositions(t *testing.T) {
	t.Parallel()
	for _, c := range historyCases(t, "all_languages") {
		h := ParseHistory(c.Stored, c.Consumer.Created)
		h.AddPosition(Subjects("", c.Consumer.Filter), Position{Sequence: c.Consumer.Sequence, At: c.Consumer.At})
		want := c.wanted(t)
		if h.String() != want.String() {
			t.Errorf("%s:\n got %s\nwant %s", c.Name, h.String(), want.String())
		}
	}
}

// Go does not write these histories, but verify and the watcher read them, and a service in Go may take over.
func TestSharedCasesOfThePackagesCanBeRead(t *testing.T) {
	t.Parallel()
	for _, c := range historyCases(t, "packages") {
		for _, filter := range c.wanted(t).Filters {
			if filter.Last.At.IsZero() || !slices.IsSorted(filter.Subjects) {
				t.Errorf("%s: %+v lacks its last position, or has unsorted subjects", c.Name, filter)
			}
		}
	}
}
