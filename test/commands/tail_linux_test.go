package commands

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"
	"time"
)

func TestTailOnATerminalShowsDayIDAndAggregate(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.exec(`INSERT INTO outbox (id, topic, payload, aggregate_id) VALUES ($1, 'order.placed', '{}', 'order-42')`, tracedID)
	w.deliver("last")
	subject := strings.ToLower(w.stream) + ".order.placed"
	var first tailedJSON
	if err := json.Unmarshal([]byte(w.must("tail --json --since 1 --limit 1").stdout), &first); err != nil {
		t.Fatal(err)
	}
	day := first.StoredAt.Local().Format(time.DateOnly)
	for _, columns := range []uint16{40, 80, 90, 100, 120, 130, 200} {
		text := relayOnColumns(t, columns, w.env, "tail --no-follow --log-level warn")
		lines := strings.Split(text, "\n")
		if lines[1] != day {
			t.Fatalf("%d columns: %s is not above the first event:\n%s", columns, day, text)
		}
		for heading, value := range map[string]string{"EVENT": tracedID, "AGGREGATE": "order-42", "SUBJECT": subject} {
			if at := strings.Index(lines[2], value); at < 0 || at != strings.Index(lines[0], heading) {
				t.Errorf("%d columns: %s is not below %s:\n%s", columns, value, heading, text)
			}
		}
		if used := strings.Index(lines[0], "SUBJECT") + len("outbox.order.placed"); columns >= 80 && used > int(columns) {
			t.Errorf("%d columns have no room for a short subject:\n%s", columns, text)
		}
	}
	// Scripts read the columns of a pipe by their places.
	piped := regexp.MustCompile(`^\d\d-\d\d \d\d:\d\d:\d\d\.\d{3} {9}1  .{8}       2 B  \S+ 0 +` + tracedID + `  ` + subject + "\n")
	if got := w.must("tail --no-follow").stdout; !piped.MatchString(got) {
		t.Errorf("a pipe:\n%s", got)
	}
}

func TestTailOnATerminalKeepsAggregatesText(t *testing.T) {
	t.Parallel()
	s := newSearched(t)
	for _, aggregate := range oddAggregates {
		s.store("order.placed", aggregate)
	}
	for args, want := range map[string]string{"": `a\x1b[2J\u009bb\x7f`, "--json": `a\u001b[2J\u009bb\u007f`} {
		text := relayOnTerminal(t, s.env, "tail --no-follow --since 1 "+args)
		staysText(t, text)
		if !strings.Contains(text, want) {
			t.Errorf("%s is missing in:\n%s", want, text)
		}
	}
}

func TestTailShowsTheProgressOfASearch(t *testing.T) {
	t.Parallel()
	s := newSearched(t)
	s.storeOrders()
	const erase = "\r\x1b[K"
	text := relayOnTerminal(t, s.env, "tail --no-follow --aggregate order-42")
	if !regexp.MustCompile(`searching [1-9]\d %`).MatchString(text) {
		t.Errorf("no progress in %q", text)
	}
	for line := range strings.Lines(text) {
		parts := strings.Split(line, erase)
		if left := parts[len(parts)-1]; strings.Contains(left, "%") {
			t.Errorf("the progress stays on the screen: %q", left)
		}
	}
	omits(t, s.must("tail --no-follow --aggregate order-42"), "%", erase)
}
