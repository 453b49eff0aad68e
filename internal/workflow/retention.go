package workflow

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/retention"
)

// retentionWorker looks after the outbox while this relay leads: it makes the partitions of the days ahead, and with
// --retention it deletes events that are old and delivered. It logs a failure and tries again later; a failure never
// stops the relay.
type retentionWorker struct {
	Pipeline
	age    time.Duration // 0: delete nothing
	status func() pump.Status

	nextPrune time.Time
	caughtUp  time.Time // when the last successful pass began
	memo      retention.Memo

	deleted     atomic.Uint64 // rows; those of dropped partitions are not counted
	lastSuccess atomic.Int64  // Unix seconds, 0: never
	until       atomic.Int64  // Unix seconds at which the last partition ends, 0: unknown, or not partitioned
}

const (
	retentionStart = 10 * time.Second // after the start of the relay, and again until it leads
	// The pause between two passes is a tenth of the age, within these bounds.
	retentionMostOften = time.Minute
	retentionLeast     = time.Hour

	retentionWait  = 30 * time.Second // for the confirmed LSN
	retentionLimit = 6 * time.Hour    // of a pass
)

// RegisterMetrics adds the metrics that Run has beside the monitor's, without values. It serves to check alert rules and dashboards.
func RegisterMetrics(registry *prometheus.Registry) {
	(&retentionWorker{}).register(registry)
	(&healer{}).register(registry)
}

// register adds the metrics.
func (w *retentionWorker) register(registry *prometheus.Registry) {
	gauge := func(name, help string, at *atomic.Int64, tell func(time.Time) float64) prometheus.Collector {
		return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			if seconds := at.Load(); seconds != 0 {
				return tell(time.Unix(seconds, 0))
			}
			return math.NaN()
		})
	}
	registry.MustRegister(
		prometheus.NewCounterFunc(
			prometheus.CounterOpts{Name: "relay_retention_deleted_rows_total", Help: "Rows of the outbox that --retention has deleted."},
			func() float64 { return float64(w.deleted.Load()) }),
		gauge("relay_retention_last_success_timestamp_seconds",
			"Unix time of the last successful pass of --retention, or else of its first attempt; NaN without it.",
			&w.lastSuccess, func(at time.Time) float64 { return float64(at.Unix()) }),
		gauge("relay_outbox_partitions_ahead_seconds",
			"How long the outbox has partitions from now on; NaN if it is not partitioned by created_at.",
			&w.until, func(at time.Time) float64 { return time.Until(at).Seconds() }),
	)
}

// start begins the passes. The result ends them.
func (w *retentionWorker) start(ctx context.Context) (stop func()) {
	every := retentionLeast
	if w.age > 0 {
		every = max(retentionMostOften, min(w.age/10, retentionLeast))
	}
	ctx, cancel := context.WithCancel(ctx)
	var owner sync.WaitGroup
	owner.Go(func() {
		for pause := retentionStart; ; {
			select {
			case <-ctx.Done():
				return
			case <-time.After(pause):
			}
			pause = retentionStart
			if s := w.status(); s.Leading() {
				pause = max(pause, time.Until(w.pass(ctx, every)))
			}
		}
	})
	return func() {
		cancel()
		owner.Wait()
	}
}

// pass does what is due, and returns when the next one is.
func (w *retentionWorker) pass(ctx context.Context, every time.Duration) (next time.Time) {
	found := w.keepAhead(ctx)
	if !time.Now().Before(w.nextPrune) {
		unfinished := false
		if w.age > 0 {
			w.lastSuccess.CompareAndSwap(0, time.Now().Unix()) // an alert counts from here
			unfinished = w.prune(ctx, retentionWait, retentionLimit, found.due)
		}
		if !unfinished {
			w.nextPrune = time.Now().Add(every)
		}
	}
	if !found.retry.IsZero() && found.retry.Before(w.nextPrune) {
		return found.retry
	}
	return w.nextPrune
}

// prune deletes what is old and delivered. slack is the time that a pass may spend waiting without counting as slow. It reports
// whether it was still deleting rows at its time limit.
func (w *retentionWorker) prune(ctx context.Context, slack, limit time.Duration, partitionDue bool) (unfinished bool) {
	bounded, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	began := time.Now()
	fix := "index created_at and the id; if both have an index, partition the outbox by day"
	if partitionDue { // its rows come due all at once, so only the limit applies
		fix = "a pass must compare a partition whole: index created_at and the id, and see the sizing in docs/production.md"
	} else if !w.caughtUp.IsZero() {
		// The pass has the rows that were written in so long a time. If it works for longer, the next one has more.
		written := began.Sub(w.caughtUp)
		behind := time.AfterFunc(written+slack, func() {
			w.warnBehind("the rows that were written in "+human.Span(written)+" take longer than that to delete", fix)
		})
		defer behind.Stop()
	}
	result, err := w.attempt(bounded)
	if err != nil && bounded.Err() == nil { // routine work fails one attempt, such as a rewrite of the table
		w.Log.Debug("old events could not be deleted, trying again", "reason", human.OneLine(err.Error()))
		result, err = w.attempt(bounded)
	}
	w.warnKept(result)
	switch {
	case ctx.Err() != nil:
	case err == nil:
		w.caughtUp = began
		w.lastSuccess.Store(time.Now().Unix())
	case bounded.Err() != nil:
		w.warnBehind("a pass has not ended within "+human.Span(limit), fix)
		return result.Rows > 0 || len(result.Partitions) > 0
	default:
		w.Log.Warn("old events could not be deleted, trying again later",
			"code", finding.RetentionFailed, "reason", human.OneLine(err.Error()), "fix", finding.Fix(w.AdviseOnLostStream(ctx, err)))
	}
	return false
}

func (w *retentionWorker) warnBehind(reason, fix string) {
	w.Log.Warn("retention falls behind the writers", "code", finding.RetentionFailed, "reason", reason, "fix", fix)
}

// warnKept logs the old rows that stay.
func (w *retentionWorker) warnKept(result retention.Result) {
	log := w.Log
	if result.Earlier > 0 {
		log.Warn("old rows stay: they existed before relay served the table",
			"code", finding.RowsBeforeSlot, "rows", result.Earlier, "fix", "relay accept  # if nobody needs their events")
	}
	if result.Missing > 0 {
		log.Warn("old rows stay: their events are missing", "code", finding.EventsMissing, "rows", result.Missing, "fix", "relay repair")
	}
	if result.Unknown > 0 {
		log.Warn("old rows stay: nothing proves that their events were stored",
			"code", finding.EventsUnknown, "rows", result.Unknown, "reason", result.Doubt, "fix", "relay verify")
	}
	if result.Parked > 0 {
		log.Warn("old rows stay: their events are parked", "code", finding.EventsParked, "rows", result.Parked, "fix", "relay repair")
	}
}

func (w *retentionWorker) attempt(ctx context.Context) (retention.Result, error) {
	result, err := w.Prune(ctx, retention.Config{OlderThan: w.age, Wait: retentionWait, Gap: w.status().UnrecordedGap, Memo: &w.memo})
	w.deleted.Add(uint64(result.Rows))
	if result.Rows > 0 || len(result.Partitions) > 0 {
		w.Log.Info("old events are deleted", "rows", result.Rows, "partitions", result.Partitions, "older_than", w.age, "rule", result.Rule)
	}
	return result, err
}
