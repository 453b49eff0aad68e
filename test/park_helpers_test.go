package test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/harness"
)

const (
	poisonSQL = `INSERT INTO outbox (id, topic, payload) VALUES ($1, 'two words', '{"n": 1}')`
	parks     = "--on-poison=park"
)

// expectParked waits until the note has these ids.
func expectParked(t *testing.T, w *harness.World, want ...string) {
	t.Helper()
	sandbox.WaitFor(t, harness.Limit, "the note on parked events is complete", func() (bool, error) {
		got, err := slot.Parked(t.Context(), w.Conn, slot.Config{Publication: w.Publication})
		slices.Sort(got)
		return slices.Equal(got, want), err
	})
}

// coded returns the fields of the lines in a JSON log that have a code.
func coded(relay *harness.Relay, code string) (found []map[string]any) {
	for line := range strings.Lines(relay.Log()) {
		fields := map[string]any{}
		if json.Unmarshal([]byte(line), &fields) == nil && fields["code"] == code {
			found = append(found, fields)
		}
	}
	return found
}

// awaitParkedLine returns the line of a JSON log that names a parked event. Checks of the catalog log the same code without an id.
func awaitParkedLine(t *testing.T, relay *harness.Relay, id string) (line map[string]any) {
	t.Helper()
	sandbox.WaitFor(t, harness.Limit, "the log names the parked event "+id, func() (bool, error) {
		for _, line = range coded(relay, "events_parked") {
			if line["event_id"] == id {
				return true, nil
			}
		}
		return false, nil
	})
	return line
}
