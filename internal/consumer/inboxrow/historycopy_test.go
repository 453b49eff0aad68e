package inboxrow

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// position is the consumer's position in a minute, in each of which it gets one message. Minute 0 is its creation.
func position(minute uint64) Position {
	if minute == 0 {
		return Position{}
	}
	return Position{Sequence: minute, At: time.Unix(int64(minute)*60, 0).UTC()}
}

// filtersOf reads filters such as "ab:5-7", which has the subjects a and b from minute 5 to 7. A "?" marks a gap.
func filtersOf(t *testing.T, text string) (filters []Filter) {
	t.Helper()
	for word := range strings.FieldsSeq(text) {
		word, afterGap := strings.CutPrefix(word, "?")
		subjects, minutes, _ := strings.Cut(word, ":")
		var first, last uint64
		if _, err := fmt.Sscanf(minutes, "%d-%d", &first, &last); err != nil {
			t.Fatal(err)
		}
		filters = append(filters, Filter{
			Subjects: strings.Split(subjects, ""), First: position(first), Last: position(last), AfterGap: afterGap,
		})
	}
	return filters
}

func TestHistoryWithCopy(t *testing.T) {
	t.Parallel()
	const widened = "a:0-5 ab:5-5"
	for name, c := range map[string]struct {
		own, copied string
		moved       bool
		want        string
	}{
		"no copy":                 {"a:0-2 ab:9-9", "", false, "a:0-2 ab:9-9"},
		"nothing has happened":    {"a:0-5 ab:6-9", widened, false, "a:0-5 ab:6-9"},
		"restored":                {"a:0-2", widened, false, "a:0-5 ab:5-5"},
		"restored and started":    {"a:0-2 ab:9-9", widened, false, "a:0-5 ab:5-9"},
		"edited by hand since":    {"a:0-5 ab:6-6 a:7-8 ab:9-9", widened, false, "a:0-5 ab:6-6 a:7-8 ab:9-9"},
		"restored, added again":   {"ab:0-9", "ab:0-2 a:3-5 ab:5-5", false, "ab:0-2 a:3-5 ab:5-9"},
		"restored, then widened":  {"a:0-2 ab:7-8 abc:9-9", "a:0-5 ab:5-8 abc:8-8", false, "a:0-5 ab:5-8 abc:9-9"},
		"a shortened copy":        {"a:0-2 abc:9-9", "ab:4-5 abc:5-5", false, "a:0-2 ab:4-5 abc:5-9"},
		"moved":                   {"", widened, true, "a:0-5 ab:5-5 ?abc:10-10"},
		"moved and started":       {"abc:8-9", widened, true, "a:0-5 ab:5-5 ?abc:8-9"},
		"moved, then widened":     {"ab:7-8 abc:9-9", widened + " ?ab:7-8 abc:8-8", false, "a:0-5 ab:5-5 ?ab:7-8 abc:9-9"},
		"the filters are deleted": {"ab:8-9", widened, false, "ab:8-9"},
		"created from a copy":     {"ab:0-9", widened, true, "ab:0-9"},
	} {
		h := History{Filters: filtersOf(t, c.own)}
		copied := History{Filters: filtersOf(t, c.copied)}
		if c.moved {
			h.Created = position(6).At
		}
		got := History{Filters: h.WithCopy(copied.String(), []string{"a", "b", "c"}, position(10))}
		want := History{Filters: filtersOf(t, c.want)}
		if got.String() != want.String() {
			t.Errorf("%s:\n got %s\nwant %s", name, got.String(), want.String())
		}
	}
}
