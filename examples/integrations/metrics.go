package integrations

import (
	"context"
	"math"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/relay/relay/inbox"
)

// Metrics registers the metrics of a consumer, and returns its inbox.Config.Observe. deploy/prometheus/inbox.rules.yml has
// the alerts. inbox.Serve keeps its pool to itself, so open a second one for db.
func Metrics(registry prometheus.Registerer, db *pgxpool.Pool, consumer string) func(inbox.Message, inbox.Outcome) {
	labels := prometheus.Labels{"consumer": consumer}
	attempts := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "inbox_attempts_total", Help: "Attempts to handle an event, by outcome.", ConstLabels: labels,
	}, []string{"outcome"})
	for _, outcome := range []inbox.Outcome{inbox.Handled, inbox.Duplicate, inbox.Failed, inbox.DeadLettered, inbox.Held, inbox.Discarded} {
		attempts.WithLabelValues(string(outcome)) // increase() misses the first step of a series that does not start at 0
	}
	// Read from the tables, so that they survive restarts and fall when the rows go.
	gauge := func(name, help, value, table string) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: name, Help: help + "; NaN if the query fails.", ConstLabels: labels,
		}, func() (n float64) {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			defer cancel()
			if db.QueryRow(ctx, `SELECT `+value+` FROM `+table+` WHERE consumer = $1`, consumer).Scan(&n) != nil {
				return math.NaN()
			}
			return n
		})
	}
	rows := func(name, table string) prometheus.Collector { return gauge(name, "Rows in "+table, "count(*)", table) }
	registry.MustRegister(
		attempts,
		rows("inbox_dead_letters", inbox.DeadTable),
		rows("inbox_expired_spans", inbox.ExpiredTable),
		rows("inbox_held_events", inbox.HeldTable),
		gauge("inbox_held_overdue_seconds", "How long the most overdue row of inbox_held has been due",
			"greatest(extract(epoch FROM now() - min(due_at)), 0)::float8", inbox.HeldTable),
	)
	return func(_ inbox.Message, outcome inbox.Outcome) { attempts.WithLabelValues(string(outcome)).Inc() }
}
