package monitor

import (
	"math"
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/relay/relay/publisher"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// metrics are a relay's figures for Prometheus. All but the histogram are read from its status at each scrape, and cost
// nothing between scrapes. No label carries an event, an aggregate or a topic.
type metrics struct {
	Registry *prometheus.Registry
	latency  prometheus.Histogram
	status   func() pump.Status
	descs    []metric
}

// metric is one figure, or one for each value of a label.
type metric struct {
	desc   *prometheus.Desc
	kind   prometheus.ValueType
	values func(pump.Status, time.Time) map[string]float64 // by label value; "" where there is no label
}

func newMetrics(version string) *metrics {
	m := &metrics{
		Registry: prometheus.NewRegistry(), status: func() pump.Status { return pump.Status{} },
		latency: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "relay_commit_to_stored_seconds",
			Help:    "Time from the commit in PostgreSQL to the ack of JetStream, of the oldest event in each batch of acks.",
			Buckets: []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300},
		}),
	}
	build := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "relay_build_info", Help: "1, with the version.",
		ConstLabels: prometheus.Labels{"version": version, "go": runtime.Version()},
	})
	build.Set(1)
	m.Registry.MustRegister(m, m.latency, build, collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return m
}

// observe is for pump.Config.Observe.
func (m *metrics) observe(d time.Duration) { m.latency.Observe(d.Seconds()) }

// of sets the relay whose status the metrics show.
func (m *metrics) of(status func() pump.Status) { m.status = status }

// ofConsumers adds the figures of the stream's consumers, without labels: /readyz and relay status name the consumer.
func (m *metrics) ofConsumers(consumers func() (all []stream.Consumer, known bool)) {
	most := func(name, help string, of func(stream.Consumer) float64) {
		m.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() (most float64) {
			all, known := consumers()
			if !known {
				return math.NaN()
			}
			for _, c := range all {
				most = max(most, of(c))
			}
			return most
		}))
	}
	most("relay_consumer_behind_messages", "Messages that the consumer which is behind most has not acked; NaN while unknown.",
		func(c stream.Consumer) float64 { return float64(c.Behind) })
	most("relay_consumer_still_seconds",
		"Longest time for which a consumer has acked nothing while messages wait; NaN while unknown.",
		func(c stream.Consumer) float64 { return c.Still().Seconds() })
}

// Describe and Collect make metrics a prometheus.Collector.
func (m *metrics) Describe(ch chan<- *prometheus.Desc) {
	if m.descs == nil {
		m.descs = figures()
	}
	for _, d := range m.descs {
		ch <- d.desc
	}
}

// Collect sends the present figures.
func (m *metrics) Collect(ch chan<- prometheus.Metric) {
	status, now := m.status(), time.Now()
	for _, d := range m.descs {
		for label, value := range d.values(status, now) {
			var labels []string
			if label != "" {
				labels = []string{label}
			}
			ch <- prometheus.MustNewConstMetric(d.desc, d.kind, value, labels...)
		}
	}
}

// figures lists what is collected. Unknown is NaN, so that a gauge exists from the start.
func figures() []metric {
	one := func(kind prometheus.ValueType, name, help string, f func(pump.Status, time.Time) float64) metric {
		return metric{prometheus.NewDesc(name, help, nil, nil), kind, func(s pump.Status, now time.Time) map[string]float64 {
			return map[string]float64{"": f(s, now)}
		}}
	}
	counter := func(name, help string, f func(pump.Status) uint64) metric {
		return one(prometheus.CounterValue, name, help, func(s pump.Status, _ time.Time) float64 { return float64(f(s)) })
	}
	gauge := func(name, help string, f func(pump.Status, time.Time) float64) metric {
		return one(prometheus.GaugeValue, name, help, f)
	}
	ofSlot := func(f func(*slot.Slot) *int64) func(pump.Status, time.Time) float64 {
		return func(s pump.Status, _ time.Time) float64 {
			if s.Slot == nil {
				return math.NaN()
			}
			return orNaN(f(s.Slot))
		}
	}
	return []metric{
		gauge("relay_leader", "1 while this relay holds the slot.",
			func(s pump.Status, _ time.Time) float64 { return truth(s.Leading()) }),
		gauge("relay_ready", "1 while /readyz says ok.",
			func(s pump.Status, now time.Time) float64 { return truth(unready(s, now) == "") }),
		{
			prometheus.NewDesc("relay_state", "1 for the present state.", []string{"state"}, nil), prometheus.GaugeValue,
			func(s pump.Status, _ time.Time) map[string]float64 {
				all := map[string]float64{}
				for _, state := range []pump.State{
					pump.StateStandby, pump.StateResuming, pump.StatePublishing, pump.StateDraining, pump.StateStopped,
				} {
					all[string(state)] = truth(s.State == state)
				}
				return all
			},
		},
		counter("relay_events_published_total", "Events that the stream has acked.",
			func(s pump.Status) uint64 { return s.Counts.Published }),
		counter("relay_events_skipped_total", "Events that the stream had already.",
			func(s pump.Status) uint64 { return s.Counts.Skipped }),
		counter("relay_events_duplicate_total", "Events that the stream knew already when they were sent.",
			func(s pump.Status) uint64 { return s.Counts.Duplicates }),
		counter("relay_events_dropped_total", "Events that were left out with --skip-event.",
			func(s pump.Status) uint64 { return s.Counts.Dropped }),
		counter("relay_events_parked_total", "Events that were left out with --on-poison park.",
			func(s pump.Status) uint64 { return s.Counts.Parked }),
		gauge("relay_parked_events", "Events that are parked, when the publication was last looked at.",
			func(s pump.Status, _ time.Time) float64 { return float64(s.Parked) }),
		counter("relay_order_broken_total", "Events found in the stream before an earlier one.",
			func(s pump.Status) uint64 { return s.Counts.Reorders }),
		counter("relay_foreign_messages_total", "Messages of other writers found in the stream.",
			func(s pump.Status) uint64 { return s.Counts.Foreign }),
		counter("relay_stream_regressions_total", "Times that the broker had lost acked events.",
			func(s pump.Status) uint64 { return s.Regressed }),
		counter("relay_epochs_total", "Epochs of publishing that began.", func(s pump.Status) uint64 { return s.Counts.Epochs }),
		counter("relay_sessions_total", "Sessions with PostgreSQL in which this relay held the slot.",
			func(s pump.Status) uint64 { return s.Sessions }),
		{
			prometheus.NewDesc("relay_publish_failures_total", "How epochs of publishing ended.", []string{"code"}, nil),
			prometheus.CounterValue,
			func(s pump.Status, _ time.Time) map[string]float64 {
				// A duplicate ends an epoch without a pause. The series is deprecated for relay_events_duplicate_total.
				all := map[string]float64{"duplicate": float64(s.Counts.Duplicates)}
				for _, r := range publisher.Pauses() {
					all[string(r)] = float64(s.Failures[r])
				}
				return all
			},
		},
		gauge("relay_window_events", "Pending events in memory.",
			func(s pump.Status, _ time.Time) float64 { return float64(s.Events) }),
		gauge("relay_window_bytes", "Bytes of the pending events in memory.",
			func(s pump.Status, _ time.Time) float64 { return float64(s.Bytes) }),
		gauge("relay_lag_seconds", "Age of the oldest pending event, 0 when none is pending; NaN while unknown.",
			func(s pump.Status, now time.Time) float64 {
				if lag, known := s.Lag(now); known {
					return lag.Seconds()
				}
				return math.NaN()
			}),
		gauge("relay_last_stored_timestamp_seconds", "When an event was last stored by this process; NaN before the first.",
			func(s pump.Status, _ time.Time) float64 {
				if s.LastStored.IsZero() {
					return math.NaN()
				}
				return float64(s.LastStored.UnixNano()) / 1e9
			}),
		gauge("relay_lag_bytes", "WAL that is not confirmed, when the slot was last looked at.",
			ofSlot(func(s *slot.Slot) *int64 { return s.UnconfirmedBytes })),
		gauge("relay_slot_retained_bytes", "WAL that the slot holds back, when it was last looked at.",
			ofSlot(func(s *slot.Slot) *int64 { return s.RetainedBytes })),
		gauge("relay_slot_safe_bytes", "WAL until the slot is lost, when it was last looked at; NaN without a limit.",
			ofSlot(func(s *slot.Slot) *int64 { return s.SafeWALBytes })),
		gauge("relay_slot_catalog_age_transactions",
			"Transactions since which VACUUM removes nothing from any catalogue because of the slot, when it was last looked at.",
			ofSlot(func(s *slot.Slot) *int64 { return s.CatalogAge })),
		{
			prometheus.NewDesc("relay_slot_status",
				"1 for the status of the slot's WAL (wal_status), when it was last looked at.", []string{"status"}, nil),
			prometheus.GaugeValue,
			func(s pump.Status, _ time.Time) map[string]float64 {
				all := map[string]float64{}
				for _, status := range []string{"reserved", "extended", "unreserved", "lost"} {
					all[status] = truth(s.Slot != nil && s.Slot.WALStatus == status)
				}
				return all
			},
		},
	}
}

func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func orNaN(n *int64) float64 {
	if n == nil {
		return math.NaN()
	}
	return float64(*n)
}
