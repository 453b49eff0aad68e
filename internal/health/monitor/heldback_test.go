package monitor

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/pump"
)

func TestHeldBack(t *testing.T) {
	t.Parallel()
	now := time.Now()
	s := pump.Status{State: pump.StatePublishing, CaughtUp: true, UnreadSince: now.Add(-time.Minute), HeldBackBy: "n2"}
	if lag, known := s.Lag(now); !known || lag != time.Minute {
		t.Errorf("lag %s, known %t", lag, known)
	}
	if why, v := unready(s, now), judgeSelf(s, now); !strings.Contains(why, "n2") || v.Level != finding.Fail || v.Reason != why {
		t.Errorf("the probe says %q, the page %+v", why, v)
	}
	m, scrape := newMetrics(""), httptest.NewRecorder()
	m.of(func() pump.Status { return s })
	promhttp.HandlerFor(m.Registry, promhttp.HandlerOpts{}).ServeHTTP(scrape, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil))
	if !strings.Contains(scrape.Body.String(), `relay_held_back{standby_slots="n2"} 1`) {
		t.Errorf("the metrics do not name the slot:\n%s", scrape.Body)
	}
	s.LastStored = now
	if why, v := unready(s, now), judgeSelf(s, now); why != "" || v.Level != finding.Warn {
		t.Errorf("behind a slow standby the probe says %q, the page %+v", why, v)
	}
}
