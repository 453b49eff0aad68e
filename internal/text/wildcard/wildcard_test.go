package wildcard

import (
	"encoding/json"
	"os"
	"slices"
	"testing"
)

// sharedCases is clients/testdata/wildcards.json, which the packages for Python and TypeScript run too.
type sharedCases struct {
	Matches []struct {
		Name, Pattern, Subject string
		Matches                bool
	}
	Pairs []struct {
		Name, One, Other string
		Covers, Overlap  bool
	}
	Filters []struct {
		Name                        string
		Subjects, Filter, Uncovered []string
	}
}

func readSharedCases(t *testing.T) sharedCases {
	t.Helper()
	text, err := os.ReadFile("../../../clients/testdata/wildcards.json")
	if err != nil {
		t.Fatal(err)
	}
	var cases sharedCases
	if err := json.Unmarshal(text, &cases); err != nil {
		t.Fatal(err)
	}
	if len(cases.Matches) == 0 || len(cases.Pairs) == 0 || len(cases.Filters) == 0 {
		t.Fatal("a group has no cases")
	}
	return cases
}

func TestSharedCasesOfMatches(t *testing.T) {
	t.Parallel()
	for _, c := range readSharedCases(t).Matches {
		if got := Covers(c.Pattern, c.Subject); got != c.Matches {
			t.Errorf("%s: Covers(%q, %q) = %t", c.Name, c.Pattern, c.Subject, got)
		}
	}
}

func TestSharedCasesOfPairs(t *testing.T) {
	t.Parallel()
	for _, c := range readSharedCases(t).Pairs {
		if got := Covers(c.One, c.Other); got != c.Covers {
			t.Errorf("%s: Covers(%q, %q) = %t", c.Name, c.One, c.Other, got)
		}
		if Overlap(c.One, c.Other) != c.Overlap || Overlap(c.Other, c.One) != c.Overlap {
			t.Errorf("%s: Overlap of %q and %q must be %t in either order", c.Name, c.One, c.Other, c.Overlap)
		}
	}
}

func TestSharedCasesOfFilters(t *testing.T) {
	t.Parallel()
	for _, c := range readSharedCases(t).Filters {
		if got := Uncovered(c.Subjects, c.Filter); !slices.Equal(got, c.Uncovered) {
			t.Errorf("%s: Uncovered(%q, %q) = %q, want %q", c.Name, c.Subjects, c.Filter, got, c.Uncovered)
		}
	}
}
