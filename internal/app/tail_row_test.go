package app

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/stream"
)

// No test can wait for midnight, so this one makes up the messages.
func TestTailNamesEachDayOnceAndOnlyToPeople(t *testing.T) {
	t.Parallel()
	midnight := time.Date(2026, time.March, 2, 0, 0, 0, 0, time.Local)
	times := []time.Time{midnight.Add(-time.Second), midnight, midnight.Add(time.Hour), midnight.AddDate(1, 0, 0)}
	dayOrEvent := regexp.MustCompile(`(?m)^\d{4}-\d\d-\d\d$|event`)
	withoutDays := []string{"event", "event", "event", "event"}
	for name, c := range map[string]struct {
		width int
		json  bool
		want  []string
	}{
		"a terminal":         {80, false, []string{"2026-03-01", "event", "2026-03-02", "event", "event", "2027-03-02", "event"}},
		"JSON on a terminal": {80, true, withoutDays},
		"a pipe":             {0, false, withoutDays},
	} {
		var out strings.Builder
		printer := tail{out: &out, width: c.width}
		printer.c.json = c.json
		for _, at := range times {
			if err := printer.show(stream.Message{EventID: "event", StoredAt: at.UTC()}); err != nil {
				t.Fatal(err)
			}
		}
		if got := dayOrEvent.FindAllString(out.String(), -1); !slices.Equal(got, c.want) {
			t.Errorf("%s:\n%s", name, &out)
		}
	}
}
