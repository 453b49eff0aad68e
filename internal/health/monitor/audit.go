package monitor

import (
	"math"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/relay/relay/internal/diagnosis"
)

// audited returns the result of this relay's audit, nil if it has none.
func (m *Monitor) audited() *diagnosis.Summary {
	if m.Audit == nil {
		return nil
	}
	return m.Audit()
}

// ofAudit adds the gauges of the audit, which call audited at each scrape.
func (m *metrics) ofAudit(audited func() *diagnosis.Summary) {
	gauge := func(name, help string, of func(*diagnosis.Summary) float64) {
		m.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help + " NaN unless this relay audits."},
			func() float64 {
				if s := audited(); s != nil {
					return of(s)
				}
				return math.NaN()
			}))
	}
	gauge("relay_missing_events", "Outbox events missing from the stream, excluding parked ones.",
		func(s *diagnosis.Summary) float64 { return float64(s.Missing) })
	gauge("relay_unknown_events", "Events in the outbox without evidence of whether they were stored.",
		func(s *diagnosis.Summary) float64 { return float64(s.Unknown) })
	gauge("relay_audit_stale", "1 if the audit has been overdue for two minutes or its sweeps keep failing, so that it may not report a missing event.",
		func(s *diagnosis.Summary) float64 {
			if s.Stale {
				return 1
			}
			return 0
		})
	gauge("relay_verified_timestamp_seconds", "Unix time up to which no event was missing, unknown or pending.", func(s *diagnosis.Summary) float64 {
		if s.VerifiedAt == nil {
			return math.NaN()
		}
		return float64(s.VerifiedAt.Unix())
	})
}
