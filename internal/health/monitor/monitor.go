package monitor

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/stream"
)

// Facts are values that do not change while relay runs.
type Facts struct {
	Version  string
	Slot     string
	Table    string
	Postgres string
	Stream   string
	Subject  string
	Fence    stream.Fence
	NATS     string
	Listen   string // the address of this page
	Payloads bool   // the page shows headers and bodies of events

	// Complete adds this relay's flags to the commands in a fix. May be nil.
	Complete func(fix string) string

	Window, WindowBytes int // limits for the pending events in memory
}

// Monitor shows what a running relay knows of itself: probes, metrics, the page, and a line a minute in its log.
type Monitor struct {
	facts Facts
	Log   *slog.Logger // remembers warnings and errors
	plain *slog.Logger // the same log, for what the page shows anyway
	relay watched      // nil before Watch
	now   func() time.Time

	// Find looks for an event, over connections of its own: first the verdict about the id, then what was found at each
	// place.
	Find func(ctx context.Context, id string) finding.List
	// Audit returns the result of the audit, or nil. May be nil.
	Audit func() *diagnosis.Summary
	// LastRollback returns the last rollback that relay_state has, nil while that is not known.
	LastRollback func() *ledger.Rollback
	// StreamSettled returns when the stream's settings were last found to be the accepted ones. May be nil.
	StreamSettled func() time.Time
	// Hosts returns the findings about hosts of the database URL that are writable at once.
	Hosts func() finding.List

	Metrics  *metrics
	history  *history
	failures *failures
	stream   *streamWatch // nil before Watch
}

// New returns a monitor. It shows nothing before Watch.
func New(f Facts, log *slog.Logger) *Monitor {
	m := &Monitor{facts: f, plain: log, now: time.Now, Metrics: newMetrics(f.Version), history: &history{}, failures: &failures{}}
	m.Log = m.failures.watch(log)
	m.Metrics.ofConsumers(m.consumers)
	m.Metrics.ofWaits(m.consumers)
	m.Hosts = func() finding.List { return nil }
	m.Metrics.ofRedundancy(func() finding.List { return m.Hosts() }, m.recentView)
	m.Metrics.ofFullness(m.recentView)
	m.Metrics.ofAudit(m.audited)
	m.LastRollback = func() *ledger.Rollback { return nil }
	m.Metrics.ofRollback(func() *ledger.Rollback { return m.LastRollback() })
	return m
}

// Observe is for pump.Config.Observe.
func (m *Monitor) Observe(d time.Duration) {
	m.Metrics.observe(d)
	m.history.observe(d)
}

// Watch observes a relay until stop is called: it takes the samples for the charts, and logs the summary and the
// warnings each minute. open connects to the stream.
func (m *Monitor) Watch(ctx context.Context, relay watched, open func(context.Context) (Viewer, error)) (stop func()) {
	m.relay = relay
	m.Metrics.of(relay.Status)
	m.history.add(relay.Status(), time.Now())
	summary := &summary{log: m.plain, before: relay.Status(), at: time.Now()}
	var stopStream func()
	m.stream, stopStream = newStreamWatch(ctx, open)
	m.stream.recoveredAt = func() time.Time { return relay.Status().RecoveredAt }
	stopSamples := every(ctx, sampleEvery, func(now time.Time) {
		m.history.add(relay.Status(), now)
		m.failures.markResolved(m.overview(now)) // the evidence may be gone by the time that somebody looks
	})
	stopSummary := every(ctx, summaryEvery, func(now time.Time) {
		status := relay.Status()
		summary.tell(status, now)
		summary.warn(status, JudgeSlot(status.Slot, status.Provider, RatesOf(m.history.looks())))
		if status.Leading() {
			summary.warnOfConsumers(m.stuck())
		}
	})
	return func() {
		stopStream()
		stopSummary()
		stopSamples()
	}
}

// every calls do at each interval until stop is called. stop waits for the last call.
func every(ctx context.Context, interval time.Duration, do func(now time.Time)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var owner sync.WaitGroup
	owner.Go(func() {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case now := <-ticker.C:
				do(now)
			}
		}
	})
	return func() {
		cancel()
		owner.Wait()
	}
}

// Handler answers probes, Prometheus, people and programs.
func (m *Monitor) Handler() http.Handler {
	mux := http.NewServeMux()
	for _, r := range m.routes() {
		mux.HandleFunc("GET "+r.pattern, r.serve)
	}
	return mux
}

type route struct {
	pattern string
	serve   http.HandlerFunc
	help    string // for the reference
}

// routes lists the HTTP routes, for the handler and for the reference.
func (m *Monitor) routes() []route {
	live := probeHandler(func() string { return hung(m.relay.Turned(), m.now()) }, func() string { return "ok" })
	ready := probeHandler(func() string { return unready(m.relay.Status(), m.now()) }, m.ready)
	status := func(rw http.ResponseWriter, _ *http.Request) {
		rw.Header().Set("Content-Type", "application/json")
		_ = human.PrintJSON(rw, m.self(m.now())) // the client may be gone
	}
	metrics := promhttp.HandlerFor(m.Metrics.Registry, promhttp.HandlerOpts{EnableOpenMetrics: true, MaxRequestsInFlight: portScrapes})
	page := newPage(m)
	return []route{
		{"/{$}", page.serveHTML, "the status page"},
		{"/runbook", page.serveRunbook, "the runbook of this version, as HTML"},
		{"/trace", page.serveTrace, "locates the event `?id=ID`, as an HTML fragment; 503 while another search runs"},
		{"/livez", live, "liveness probe: 503 if the main loop is blocked for " + human.Span(hungAfter)},
		{"/readyz", ready, "readiness probe: 200 from a leader that delivers and a standby that could take over, else 503 with the reason"},
		{"/status", status, "the state of this process, as JSON"},
		{"/status/history", page.serveJSON, "the verdict, recent failures and the samples of the last " + human.Span(historySpan) + ", as JSON"},
		{"/metrics", metrics.ServeHTTP, "metrics in the Prometheus or OpenMetrics text format"},
	}
}

// probeHandler answers 503 with the text of fault, or, if that is empty, 200 with the text of well.
func probeHandler(fault, well func() string) http.HandlerFunc {
	return func(rw http.ResponseWriter, _ *http.Request) {
		rw.Header().Set("Content-Type", "text/plain; charset=utf-8")
		text := fault()
		if text == "" {
			text = well()
		} else {
			rw.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = fmt.Fprintln(rw, text) // the client may be gone
	}
}

// watched is a running relay.
type watched interface {
	Status() pump.Status
	Turned() time.Time // when its main loop last began an iteration
}
