package commands

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/sandbox"
)

// Into a pipe goes a line for each look, and with --json a document in each.
func TestStatusWatch(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	lines := w.start("status", "--watch", "--interval=200ms")
	documents := w.start("status", "--watch", "--interval=200ms", "--json")
	_, address := w.startRelay()
	w.insert(5)
	w.start("status", "--watch", "--interval=200ms", "--relay", address)
	sandbox.WaitFor(t, 20*time.Second, "some looks", func() (bool, error) {
		return strings.Count(lines.out.String(), "\n") > 3 && strings.Count(documents.out.String(), "\n") > 3 &&
			strings.Contains(lines.out.String(), "  ok "), errors.New(lines.out.String())
	})
	for _, b := range []*background{lines, documents} {
		if code := b.stop(); code != exitOK || b.log.String() != "" {
			t.Errorf("exit %d: %s", code, b.log)
		}
	}
	if first, _, _ := strings.Cut(lines.out.String(), "\n"); !strings.Contains(first, "pending ") ||
		!strings.Contains(first, "WAL held ") {
		t.Errorf("%q", first)
	}
	decoder := json.NewDecoder(strings.NewReader(documents.out.String()))
	for decoder.More() {
		var r checkup.StatusReport
		if err := decoder.Decode(&r); err != nil || r.Verdict == "" {
			t.Fatalf("%v: %+v", err, r)
		}
	}
}
