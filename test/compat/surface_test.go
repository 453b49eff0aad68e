package compat

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"
)

// surface is what a binary offers: for each place, such as "flags of run", a list of items without blanks.
type surface map[string][]string

func (s surface) add(place string, items ...string) { s[place] = append(s[place], items...) }

// addJSON adds the path and type of each value in a series of documents.
func (s surface) addJSON(t *testing.T, place, documents string) {
	t.Helper()
	for d := json.NewDecoder(strings.NewReader(documents)); d.More(); {
		var value any
		if err := d.Decode(&value); err != nil {
			t.Fatalf("%s: %v\n%s", place, err, documents)
		}
		s.addValue(place, "", value)
	}
}

func (s surface) addValue(place, path string, value any) {
	kind := "null"
	switch value := value.(type) {
	case map[string]any:
		kind = "object"
		for key, member := range value {
			s.addValue(place, path+"."+key, member)
		}
	case []any:
		kind = "array"
		for _, element := range value {
			s.addValue(place, path+"[]", element)
		}
	case string:
		kind = "string"
	case float64:
		kind = "number"
	case bool:
		kind = "boolean"
	}
	if path != "" {
		s.add(place, path+"="+kind)
	}
}

// lacks returns the items of a release that s does not have. In relay's JSON null means unknown, so a key that was only
// seen as null, on either side, matches any type.
func (s surface) lacks(release surface) (gone []string) {
	for place, items := range release {
		for _, item := range items {
			path, kind, _ := strings.Cut(item, "=")
			kinds := s.kinds(place, path)
			if !slices.Contains(kinds, kind) && !slices.Equal(kinds, []string{"null"}) && (kind != "null" || kinds == nil) {
				gone = append(gone, place+": "+item)
			}
		}
	}
	slices.Sort(gone)
	return gone
}

func (s surface) kinds(place, path string) (kinds []string) {
	for _, item := range s[place] {
		if name, kind, _ := strings.Cut(item, "="); name == path && !slices.Contains(kinds, kind) {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// String returns a line for each place.
func (s surface) String() string {
	var b strings.Builder
	for _, place := range slices.Sorted(maps.Keys(s)) {
		items := slices.Compact(slices.Sorted(slices.Values(s[place])))
		b.WriteString(place + ": " + strings.Join(items, " ") + "\n")
	}
	return b.String()
}

func parseSurface(text string) surface {
	s := surface{}
	for line := range strings.Lines(text) {
		place, items, _ := strings.Cut(line, ": ")
		s.add(place, strings.Fields(items)...)
	}
	return s
}
