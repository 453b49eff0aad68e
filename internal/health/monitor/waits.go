package monitor

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/stream"
)

// ofWaits registers the gauge of each consumer's wait. Unlike the other figures of the consumers it has a label, so
// that an operator can silence one consumer, and an abandoned consumer hides no other.
func (m *metrics) ofWaits(consumers func() (all []stream.Consumer, known bool)) {
	desc := prometheus.NewDesc("relay_consumer_wait_seconds",
		"How long the consumer's oldest unacknowledged message has waited for it; NaN while unknown. "+
			"While the consumers cannot be listed, there is one NaN with an empty label.",
		[]string{"consumer"}, nil)
	m.Registry.MustRegister(prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		for name, seconds := range waitSeconds(consumers()) {
			out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, seconds, name)
		}
	}))
}

// waitSeconds returns the gauge's values by the consumer's name. Two pages of the server's list can have the same
// consumer, and a second sample of it would fail the whole scrape.
func waitSeconds(all []stream.Consumer, known bool) map[string]float64 {
	if !known {
		return map[string]float64{"": math.NaN()}
	}
	seconds := map[string]float64{}
	for _, c := range all {
		seconds[c.Name] = diagnosis.Wait(c).Seconds()
		if c.Unavailable {
			seconds[c.Name] = math.NaN()
		}
	}
	return seconds
}
