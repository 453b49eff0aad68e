package monitor

import (
	"cmp"
	"math"
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/relay/relay/finding"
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
	status   func() pump.Status // zero until of is called
	descs    []metric           // set by Describe, which the registry calls at registration
}

// metric is one figure, or one for each value of a label.
type metric struct {
	desc   *prometheus.Desc
	kind   prometheus.ValueType
	values func(pump.Status, time.Time) map[string]float64 // by label value; "" where there is no label
}

// newMetrics returns a registry with the figures of a status, the histogram, and the metrics of Go and the process.
func newMetrics(version string) *metrics {
	m := &metrics{
		Registry: prometheus.NewRegistry(), status: func() pump.Status { return pump.Status{} },
		latency: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "relay_commit_to_stored_seconds",
			Help: "Time from the commit until relay knows that the event is stored, for the oldest event of each batch. " +
				"It includes the ack's way back and relay's reads of the stream, so consumers can have the event earlier.",
			Buckets: []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300},
		}),
	}
	build := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "relay_build_info", Help: "Always 1, labelled with the versions of relay and Go.",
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
		value := func() float64 {
			all, known := consumers()
			if !known {
				return math.NaN()
			}
			return largest(all, of)
		}
		m.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value))
	}
	most("relay_consumer_behind_messages", "Unacknowledged messages of the consumer with the largest backlog; NaN while unknown.",
		func(c stream.Consumer) float64 { return float64(c.Behind) })
	most("relay_consumer_still_seconds",
		"Longest current stall of a consumer (no acks while messages are pending); NaN while unknown.",
		func(c stream.Consumer) float64 { return c.Still().Seconds() })
	most("relay_consumer_expired_messages",
		"Messages that left the stream before a consumer got them, for the consumer that missed the most. Resets when that consumer gets messages again; NaN while unknown.",
		func(c stream.Consumer) float64 { return float64(c.Expired) })
}

// largest returns the highest figure among the consumers. An unavailable consumer has only zeros, which mean nothing,
// so beside one a result of 0 becomes NaN.
func largest(all []stream.Consumer, figure func(stream.Consumer) float64) float64 {
	most := 0.0
	unavailable := false
	for _, c := range all {
		most = max(most, figure(c))
		unavailable = unavailable || c.Unavailable
	}
	if most == 0 && unavailable {
		return math.NaN()
	}
	return most
}

// ofRedundancy registers two gauges: for a second writable PostgreSQL host, and for replicas of the stream that are
// behind. hosts returns findings only if several hosts are writable, and view returns nil while the stream is not
// known.
func (m *metrics) ofRedundancy(hosts func() finding.List, view func() *stream.View) {
	m.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "relay_second_primary", Help: "1 while two hosts of the database URL are writable, as of a check each minute.",
	}, func() float64 { return truth(len(hosts()) > 0) }))
	m.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "relay_stream_replicas_behind", Help: "Replicas of the stream that are offline, silent or far behind its leader; NaN while unknown.",
	}, func() float64 {
		if v := view(); v != nil {
			return float64(len(v.Behind))
		}
		return math.NaN()
	}))
}

// Describe names the figures, for prometheus.Collector.
func (m *metrics) Describe(ch chan<- *prometheus.Desc) {
	if m.descs == nil {
		m.descs = figures()
	}
	for _, d := range m.descs {
		ch <- d.desc
	}
}

// Collect implements prometheus.Collector: it sends each metric's values for the relay's present status. A metric has
// at most one label, and its values are keyed by that label's value, or by "" if it has none.
func (m *metrics) Collect(ch chan<- prometheus.Metric) {
	status := m.status()
	now := time.Now()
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

// figures lists the metrics that are computed from the relay's status at each scrape. An unknown value is NaN, so that
// each gauge exists from the start.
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
		gauge("relay_ready", "1 while /readyz returns 200.",
			func(s pump.Status, now time.Time) float64 { return truth(unready(s, now) == "") }),
		{
			prometheus.NewDesc("relay_state", "1 for the current state.", []string{"state"}, nil), prometheus.GaugeValue,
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
		counter("relay_events_skipped_total", "Events deduplicated by relay: found in the stream and not republished.",
			func(s pump.Status) uint64 { return s.Counts.Skipped }),
		counter("relay_events_duplicate_total", "Events that JetStream acked as duplicates.",
			func(s pump.Status) uint64 { return s.Counts.Duplicates }),
		counter("relay_events_dropped_total", "Poison events dropped by --skip-event.",
			func(s pump.Status) uint64 { return s.Counts.Dropped }),
		counter("relay_events_parked_total", "Poison events parked by --on-poison park.",
			func(s pump.Status) uint64 { return s.Counts.Parked }),
		gauge("relay_parked_events", "Parked poison events, as of the last poll.",
			func(s pump.Status, _ time.Time) float64 { return float64(s.Parked) }),
		counter("relay_order_broken_total", "Events found in the stream out of commit order.",
			func(s pump.Status) uint64 { return s.Counts.Reorders }),
		counter("relay_foreign_messages_total", "Messages from other publishers found in the stream.",
			func(s pump.Status) uint64 { return s.Counts.Foreign }),
		counter("relay_stream_regressions_total", "Times that NATS lost acked events.",
			func(s pump.Status) uint64 { return s.Regressed }),
		counter("relay_epochs_total", "Publishing epochs (uninterrupted runs of publishing) started.", func(s pump.Status) uint64 { return s.Counts.Epochs }),
		counter("relay_sessions_total", "Replication sessions in which this relay held the slot.",
			func(s pump.Status) uint64 { return s.Sessions }),
		{
			prometheus.NewDesc("relay_publish_failures_total", "Publishing epochs that failed, by cause.", []string{"code"}, nil),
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
		gauge("relay_lag_seconds", "Age of the oldest pending event. Without one, how long flushed WAL has waited for relay to read it, once that exceeds a few seconds. Otherwise 0; NaN while unknown.",
			func(s pump.Status, now time.Time) float64 {
				if lag, known := s.Lag(now); known {
					return lag.Seconds()
				}
				return math.NaN()
			}),
		{
			prometheus.NewDesc("relay_held_back", "1 while PostgreSQL withholds WAL for these slots of synchronized_standby_slots.",
				[]string{"standby_slots"}, nil), prometheus.GaugeValue,
			func(s pump.Status, _ time.Time) map[string]float64 {
				return map[string]float64{cmp.Or(s.HeldBackBy, "none"): truth(s.HeldBackBy != "")}
			},
		},
		gauge("relay_last_stored_timestamp_seconds", "Unix time at which this process last stored an event; NaN before the first.",
			func(s pump.Status, _ time.Time) float64 { return unixOrNaN(s.LastStored) }),
		gauge("relay_ids_restarted_timestamp_seconds", "Unix time at which this process last found that serial ids have begun again; NaN if it never has.",
			func(s pump.Status, _ time.Time) float64 { return unixOrNaN(s.IDsRestartedAt) }),
		gauge("relay_lag_bytes", "WAL past the slot's confirmed_flush_lsn, as of the last poll.",
			ofSlot(func(s *slot.Slot) *int64 { return s.UnconfirmedBytes })),
		gauge("relay_slot_retained_bytes", "WAL retained by the slot, as of the last poll.",
			ofSlot(func(s *slot.Slot) *int64 { return s.RetainedBytes })),
		gauge("relay_slot_safe_bytes", "WAL that can be written before the slot risks invalidation (safe_wal_size); NaN without a limit, and once the slot is invalidated.",
			ofSlot(func(s *slot.Slot) *int64 { return s.SafeWALBytes })),
		gauge("relay_slot_catalog_age_transactions",
			"Age of the slot's catalog_xmin, which limits VACUUM of the system catalogs, as of the last poll.",
			ofSlot(func(s *slot.Slot) *int64 { return s.CatalogAge })),
		one(prometheus.CounterValue, "relay_slot_spilled_bytes_total",
			"Bytes of transactions in all tables that PostgreSQL has written to the slot's spill files, as of the last poll.",
			ofSlot(func(s *slot.Slot) *int64 { return s.SpilledBytes })),
		one(prometheus.CounterValue, "relay_slot_streamed_bytes_total",
			"Bytes of transactions in all tables that PostgreSQL has decoded for the slot before their commit, as of the last poll.",
			ofSlot(func(s *slot.Slot) *int64 { return s.StreamedBytes })),
		{
			prometheus.NewDesc("relay_slot_status",
				"1 for the slot's wal_status, as of the last poll.", []string{"status"}, nil),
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

func unixOrNaN(t time.Time) float64 {
	if t.IsZero() {
		return math.NaN()
	}
	return float64(t.UnixNano()) / 1e9
}

func orNaN(n *int64) float64 {
	if n == nil {
		return math.NaN()
	}
	return float64(*n)
}
