package workflow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
)

// healer recreates a lost slot for a running relay, and reports that.
type healer struct {
	Pipeline
	options RunOptions
	// planned has the events that a failed attempt has left unsent, so that the next one can account for them. Only
	// heal uses it.
	planned balance.Planned

	repairs                    *prometheus.CounterVec
	sent, rolledBack, repeated prometheus.Counter
	last                       prometheus.Gauge
}

// How far a repair has kept the order of its events.
const (
	orderExact       = "exact"
	orderAggregate   = "per_aggregate"
	orderApproximate = "approximate"
)

// register creates the metrics of the automatic repair, and adds them to the registry.
func (h *healer) register(registry *prometheus.Registry) {
	h.repairs = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "relay_slot_repairs_total",
		Help: "Slots recreated by --on-slot-lost repair, by the order of the events sent.",
	}, []string{"order"})
	for _, order := range []string{orderExact, orderAggregate, orderApproximate} {
		h.repairs.WithLabelValues(order) // so that the series exists, with 0
	}
	h.sent = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "relay_slot_repair_sent_events_total", Help: "Events that automatic repairs sent from the table.",
	})
	h.rolledBack = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "relay_slot_repair_rolled_back_events_total", Help: "Stored events that automatic repairs found rolled back by a failover.",
	})
	h.repeated = prometheus.NewCounter(prometheus.CounterOpts{
		Name: "relay_slot_repair_possible_duplicates_total", Help: "Events that automatic repairs may have stored a second time.",
	})
	h.last = prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "relay_slot_repair_timestamp_seconds", Help: "Unix time at which this relay last recreated the slot; 0 if it never has.",
	})
	registry.MustRegister(h.repairs, h.sent, h.rolledBack, h.repeated, h.last)
}

// heal is for pump.Config.Heal. It makes one attempt at the automatic repair of a lost slot. If the repair refuses, the
// error is final, and ends the relay. busy means that another process is repairing. failover asks for a failover slot;
// it is an argument because the stored setting can change while the relay runs.
func (h *healer) heal(ctx context.Context, seen slot.State, failover bool) (busy bool, err error) {
	began := time.Now()
	create := h.createOptions()
	create.Failover = failover
	create.Timeout = math.MaxInt64 // no limit: a new attempt would wait for the same transactions
	repair := h.repair()
	repair.Create = create
	repair.Planned = &h.planned
	done, err := repair.Run(ctx, seen)
	if done != nil {
		h.report(done, time.Since(began))
	}
	switch {
	case errors.Is(err, balance.ErrBusy):
		return true, nil
	case errors.Is(err, balance.ErrRefused):
		f := finding.Of(slot.AboutSlot, err)
		f.Text = fmt.Sprintf("slot %q on %s is lost, and relay does not recreate it: %s", h.Slot.Slot, seen.Where, f.Text)
		f.Fix = cmp.Or(seen.NameAdvice(h.Slot), f.Fix)
		return false, &pump.FinalError{Err: finding.List{f}.Err()}
	}
	return false, err
}

func (h *healer) repair() balance.Heal {
	return balance.Heal{
		Config: h.comparing(balance.Config{}, "repair"), Log: h.Log, Sweeps: h.options.sweeps(),
		Park: h.options.Pump.Publisher.Park, Retention: h.options.Retention, Timeout: cmp.Or(h.options.Pump.SessionTimeout, 10*time.Second),
	}
}

// sendLate is for audit.Auditor.SendLate. It sends the missing events that the audit finds after an automatic repair
// which has compared only the recent rows.
func (h *healer) sendLate(ctx context.Context, rows rowset.Slice, o reconcile.Options) (left uint64, err error) {
	sent, left, err := h.repair().SendLate(ctx, rows, o)
	if sent > 0 {
		h.sent.Add(float64(sent))
		h.Log.Warn("events were sent after newer ones", "code", finding.EventsLate, "events", sent,
			"reason", "the repair of the slot had compared only the recent rows, and their created_at is older")
	}
	return left, err
}

// report counts and logs a completed repair, and warns of the events that it could not vouch for.
func (h *healer) report(done *balance.Plan, took time.Duration) {
	order := orderApproximate
	r := done.Report
	switch {
	case done.Exact:
		order = orderExact
	case done.Sequenced:
		order = orderAggregate
	}
	h.repairs.WithLabelValues(order).Inc()
	h.sent.Add(float64(r.Sent))
	h.rolledBack.Add(float64(r.RolledBack))
	h.repeated.Add(float64(r.Repeated))
	h.last.SetToCurrentTime()
	h.Log.Warn("the slot was lost, and is recreated", "code", finding.SlotRepaired,
		"reason", fmt.Sprintf("events sent from the table: %d; rolled back by a failover: %d; order: %s", r.Sent, r.RolledBack, order),
		"sent", r.Sent, "rolled_back", r.RolledBack, "order", order, "rows_compared", r.Rows, "possible_duplicates", r.Repeated,
		"took", took.Round(time.Millisecond))
	// done.Unknown counts the events of unknown delivery that the repair has sent.
	if unsent := r.Count(balance.Unknown) - uint64(done.Unknown); unsent > 0 { //nolint:gosec // a count
		h.Log.Warn("the delivery of older events is unknown, and the repair has not sent them", "code", finding.EventsUnknown,
			"events", unsent, "fix", h.Slot.Command("relay verify"))
	}
	for _, interval := range r.MayBeLost {
		h.Log.Error("events may be lost", "code", finding.EventsMayBeLost, "from", interval.From, "to", interval.To,
			"reason", "no slot could deliver them, and the table did not keep its rows",
			"fix", h.Slot.Command("relay accept")+"  # once the application has made up for them; "+human.AbandonsAll+", too")
	}
}
