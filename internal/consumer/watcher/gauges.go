package watcher

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

// gauge describes a family of series.
type gauge struct {
	name, help string
	labels     []string
}

// The labels of the gauges. A consumer is a service's Name, and a durable is one of its JetStream consumers.
var (
	byStream   = []string{"stream"}
	byConsumer = []string{"consumer"}
	byService  = []string{"consumer", "stream"}
	byDurable  = []string{"consumer", "stream", "durable"}
)

// The gauges. Their names and labels are stable.
var (
	deadLetters  = gauge{"inbox_dead_letters", "Rows in inbox_dead.", byConsumer}
	expiredSpans = gauge{"inbox_expired_spans", "Rows in inbox_expired.", byConsumer}
	heldEvents   = gauge{"inbox_held_events", "Rows in inbox_held.", byConsumer}
	heldOverdue  = gauge{"inbox_held_overdue_seconds", "How long the most overdue row of inbox_held has been due.", byConsumer}

	lostEffects       = gauge{"inbox_lost_effects", "Acked messages without a record.", byService}
	unknownEffects    = gauge{"inbox_unknown_effects", "Acked messages without a record, which may have been pruned.", byService}
	uncheckedMessages = gauge{"inbox_unchecked_messages", "Sequences of the stream that wait for their comparison.", byService}
	missingConsumers  = gauge{"inbox_missing_consumers", "JetStream consumers that the service lacks; 1 if it has none.", byService}
	forgottenSeconds  = gauge{"inbox_forgotten_seconds", "How far pruning has passed the stream's first message.", byService}
	narrowedTimestamp = gauge{"inbox_filter_narrowed_timestamp_seconds", "When a subject last left the filter, or a handler lacked it; 0 if never.", byService}
	checkedTimestamp  = gauge{"inbox_checked_timestamp_seconds", "When the consumer's newest acks were last checked.", byDurable}

	sweepIdle = gauge{"inbox_sweep_idle_seconds", "How long the sweep has made no progress; 0 without a sweep.", byStream}
	blind     = gauge{"inbox_watcher_blind", "1 if the last round could not check the stream; an empty label stands for all streams.", byStream}
)

// collector serves the last report, and asks no server.
type collector struct{ last func() *report }

// Describe declares nothing, because the series depend on the report.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect sends the series of the last report, if there is one.
func (c collector) Collect(to chan<- prometheus.Metric) {
	r := c.last()
	if r == nil {
		return
	}
	out := series(to)
	out.add(blind, oneIf(r.blind != nil), "")
	for _, b := range r.backlogs {
		out.add(deadLetters, float64(b.DeadLetters), b.Consumer)
		out.add(expiredSpans, float64(b.ExpiredSpans), b.Consumer)
		out.add(heldEvents, float64(b.HeldEvents), b.Consumer)
		out.add(heldOverdue, b.HeldOverdueSeconds, b.Consumer)
	}
	for _, s := range r.streams {
		out.addStream(s)
	}
}

// series takes the samples of one scrape.
type series chan<- prometheus.Metric

func (out series) addStream(s streamReport) {
	out.add(blind, oneIf(s.blind != nil), s.name)
	if s.blind != nil {
		return
	}
	out.add(sweepIdle, s.sweepIdle.Seconds(), s.name)
	for _, name := range s.gone {
		out.add(missingConsumers, 1, name, s.name)
		out.add(forgottenSeconds, s.forgotten[name].Seconds(), name, s.name)
	}
	for _, service := range s.services {
		out.addService(s, service)
	}
}

func (out series) addService(s streamReport, service serviceReport) {
	out.add(missingConsumers, float64(len(service.missingPartitions)), service.name, s.name)
	out.add(uncheckedMessages, float64(service.Unchecked), service.name, s.name)
	out.add(forgottenSeconds, s.forgotten[service.name].Seconds(), service.name, s.name)
	out.add(narrowedTimestamp, float64(max(0, service.narrowed.At.Unix())), service.name, s.name)
	if service.faulty() || service.Swept { // an earlier 0 would let a restart end the alert
		out.add(lostEffects, float64(service.Lost), service.name, s.name)
		out.add(unknownEffects, float64(service.Unknown), service.name, s.name)
	}
	if s.checked.IsZero() {
		return
	}
	for _, durable := range service.durables {
		out.add(checkedTimestamp, float64(s.checked.UnixMilli())/1000, service.name, s.name, durable)
	}
}

func (out series) add(g gauge, value float64, labels ...string) {
	for i, label := range labels {
		labels[i] = strings.ToValidUTF8(label, "\uFFFD") // the library refuses anything else
	}
	desc := prometheus.NewDesc(g.name, g.help, g.labels, nil)
	out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
}

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
