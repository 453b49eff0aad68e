package delivery

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// self is what a relay says of itself.
type self struct {
	State        string    `json:"state"`
	Ready        bool      `json:"ready"`
	WaitingFor   string    `json:"waiting_for"`
	WaitingSince time.Time `json:"waiting_since"`
	Events       int       `json:"events"`
	Bytes        int       `json:"bytes"`
}

// While relay cannot publish, /status names the reason and since when relay waits. Once all events are stored, /status
// names no reason, even if no ack has arrived.
func TestStatusNamesWhatRelayWaitsFor(t *testing.T) {
	t.Parallel()
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start("--listen=127.0.0.1:0")
	ask := harness.Asks(t, relay.Log)
	harness.Leads(t, relay)
	began := time.Now()
	refuse(t, w.NATSProxy, true)
	fixture.Insert(w, 1, 2)
	says := func(what string, fits func(self) bool) (s self) {
		t.Helper()
		sandbox.WaitFor(t, harness.Limit, what, func() (bool, error) {
			_, text := ask("/status")
			s = self{}
			err := json.Unmarshal([]byte(text), &s)
			if err != nil {
				return false, err
			}
			return fits(s), fmt.Errorf("it says %s", text)
		})
		return s
	}
	s := says("it says what it waits for", func(s self) bool {
		return s.Events == 2 && strings.Contains(s.WaitingFor, "connection refused")
	})
	if s.WaitingSince.Before(began) || s.WaitingSince.After(time.Now()) {
		t.Errorf("it waits since %s, it was started at %s", s.WaitingSince, began)
	}
	if code, text := ask("/livez"); code != http.StatusOK {
		t.Errorf("/livez: %d, %s", code, text)
	}
	w.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if acknowledges(m) {
			return sandbox.CutConnection
		}
		return sandbox.Forward
	})
	refuse(t, w.NATSProxy, false)
	w.ExpectIDs(fixture.EventIDs(1, 2))
	w.WaitConfirmed()
	says("it waits for nothing", func(s self) bool {
		return s.State == "publishing" && s.Ready && s.WaitingFor == "" && s.Events == 0 && s.Bytes == 0
	})
	_, metrics := ask("/metrics")
	for _, line := range []string{"relay_window_events 0\n", "relay_window_bytes 0\n", "relay_events_skipped_total 2\n", "relay_ready 1\n"} {
		if !strings.Contains(metrics, "\n"+line) {
			t.Errorf("the metrics have no line %s", line)
		}
	}
}
