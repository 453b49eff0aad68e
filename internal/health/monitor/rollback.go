package monitor

import (
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
)

// rollbackFindings warns of a recent rollback, as relay status does.
func (m *Monitor) rollbackFindings(now time.Time) finding.List {
	last := m.LastRollback()
	if last == nil {
		return nil
	}
	return reconcile.JudgeRollback(*last, m.facts.Slot, now)
}

// ofRollback adds the time of the last rollback. It is the stored time, so every leader exports the same one.
func (m *metrics) ofRollback(last func() *ledger.Rollback) {
	m.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "relay_rollback_timestamp_seconds",
		Help: "Unix time at which published events were last found to be rolled back; 0 if never. " +
			"NaN unless this relay leads and may use relay_state.",
	}, func() float64 {
		switch r := last(); {
		case r == nil:
			return math.NaN()
		case r.Found.IsZero():
			return 0
		default:
			return float64(r.Found.Unix())
		}
	}))
}
