package monitor

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/relay/relay/pump"
)

func TestReadinessOfEachState(t *testing.T) {
	t.Parallel()
	now := time.Now()
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	for _, test := range []struct {
		name   string
		status pump.Status
		says   string // "" for ready
	}{
		{"idle for an hour", pump.Status{State: pump.StatePublishing, Since: ago(time.Hour)}, ""},
		{"a healthy standby", pump.Status{State: pump.StateStandby, Since: ago(time.Hour)}, ""},
		{"not looked yet", pump.Status{State: pump.StateStandby, Since: now, Untried: true}, "not checked yet"},
		{"never able", pump.Status{State: pump.StateStandby, Since: now, Untried: true, WaitingFor: "wrong password", WaitingSince: now}, "wrong password"},
		{"busy", pump.Status{State: pump.StatePublishing, Since: ago(time.Hour), Events: 9, Oldest: ago(time.Minute), LastStored: ago(time.Second)}, ""},
		{"just interrupted", pump.Status{State: pump.StateResuming, Since: ago(time.Second), WaitingFor: "nats", WaitingSince: ago(time.Second)}, ""},
		{"events after a long rest", pump.Status{State: pump.StatePublishing, Since: ago(time.Hour), Events: 1, Oldest: ago(time.Second), LastStored: ago(time.Hour)}, ""},
		{"the broker is unreachable", pump.Status{State: pump.StateResuming, Since: ago(time.Second), WaitingFor: "nats: no servers", WaitingSince: ago(7 * time.Second)}, "waiting for 7s: nats: no servers"},
		{"PostgreSQL is unreachable", pump.Status{State: pump.StateStandby, Since: ago(time.Hour), WaitingFor: "refused", WaitingSince: ago(time.Minute)}, "refused"},
		{"stalled", pump.Status{State: pump.StatePublishing, Since: ago(time.Hour), Events: 3, Oldest: ago(20 * time.Second), LastStored: ago(time.Hour)}, "3 events are pending, and nothing was stored for 20s"},
		{"a long resume", pump.Status{State: pump.StateResuming, Since: ago(6 * time.Second)}, "reading the stream back"},
		{"draining", pump.Status{State: pump.StateDraining, Since: now}, "stopping"},
	} {
		if got := unready(test.status, now); (got == "") != (test.says == "") || !strings.Contains(got, test.says) {
			t.Errorf("%s: %q, want %q", test.name, got, test.says)
		}
	}
	if hung(ago(29*time.Second), now) != "" || !strings.Contains(hung(ago(31*time.Second), now), "31s") {
		t.Error("a loop that does not turn")
	}
}

// The age comes from the commit, is never below 0, and is 0 when nothing waits.
func TestLagIsNeverNegative(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for name, test := range map[string]struct {
		status pump.Status
		lag    time.Duration
		known  bool
	}{
		"standby":             {pump.Status{State: pump.StateStandby, CaughtUp: true}, 0, false},
		"nothing heard yet":   {pump.Status{State: pump.StatePublishing}, 0, false},
		"idle":                {pump.Status{State: pump.StatePublishing, CaughtUp: true}, 0, true},
		"behind":              {pump.Status{State: pump.StatePublishing, Oldest: now.Add(-time.Minute)}, time.Minute, true},
		"a clock that is off": {pump.Status{State: pump.StatePublishing, Oldest: now.Add(time.Hour)}, 0, true},
	} {
		if lag, known := test.status.Lag(now); lag != test.lag || known != test.known {
			t.Errorf("%s: %v, %v", name, lag, known)
		}
	}
}

func TestMetricsLint(t *testing.T) {
	t.Parallel()
	m := newMetrics("")
	m.of(func() pump.Status { return pump.Status{} })
	m.observe(time.Millisecond)
	problems, err := testutil.GatherAndLint(m.Registry)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		t.Errorf("%s: %s", p.Metric, p.Text)
	}
}

// A relay that hangs is not alive; one whose broker is unreachable is alive, and not ready.
func TestHungRelayIsNotAlive(t *testing.T) {
	t.Parallel()
	now := time.Now()
	w := &told{turned: now, status: pump.Status{
		State: pump.StateResuming, Since: now, WaitingFor: "nats",
		WaitingSince: now.Add(-time.Minute),
	}}
	m := New(Facts{}, slog.New(slog.DiscardHandler))
	defer m.Watch(t.Context(), w, nil)()
	h := m.Handler()
	ask := func(path string) int {
		rec := httptest.NewRecorder()
		h.ServeHTTP(rec, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, http.NoBody))
		return rec.Code
	}
	if live, ready := ask("/livez"), ask("/readyz"); live != http.StatusOK || ready != http.StatusServiceUnavailable {
		t.Errorf("broker unreachable: live %d, ready %d", live, ready)
	}
	w.turned = now.Add(-time.Hour)
	if live := ask("/livez"); live != http.StatusServiceUnavailable {
		t.Errorf("hung: live %d", live)
	}
}

type told struct {
	status pump.Status
	turned time.Time
}

func (w *told) Status() pump.Status { return w.status }

func (w *told) Turned() time.Time { return w.turned }

// A relay that delivers is ready, whatever the consumers do, and says which of them stands still.
func TestReadyNamesTheConsumer(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for _, s := range scenes(now)[:2] {
		answer := ask(t, s.page(t, now), "/readyz")
		stuck := strings.Contains(answer.Body.String(), "ok\nconsumer billing has acked nothing for 12 m")
		if answer.Code != http.StatusOK || stuck != (s.name == "consumer") {
			t.Errorf("%s: %d %s", s.name, answer.Code, answer.Body)
		}
	}
}
