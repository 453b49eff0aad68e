package watcher

import (
	"io"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/relay/relay/internal/text/human"
)

// DefaultListen is the address of the watcher's routes. It leaves the ports after relay's own to further relays.
const DefaultListen = "127.0.0.1:9474"

// hungAfter exceeds the sum of all timeouts in one stream's round, so no outage of a server fails the probe.
const hungAfter = 10 * time.Minute

// Handler serves /metrics and /livez.
func (w *Watcher) Handler() http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collector{last: w.last.Load})
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{EnableOpenMetrics: true}))
	mux.HandleFunc("GET /livez", w.serveLiveness)
	return mux
}

func (w *Watcher) serveLiveness(rw http.ResponseWriter, _ *http.Request) {
	if blocked := time.Since(*w.heartbeat.Load()); blocked > hungAfter {
		http.Error(rw, "the watcher has been blocked for "+human.Span(blocked), http.StatusServiceUnavailable)
		return
	}
	_, _ = io.WriteString(rw, "ok\n") // the client may be gone
}
