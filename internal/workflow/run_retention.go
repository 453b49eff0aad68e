package workflow

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/retention"
)

// retentionWorker deletes events that are old and delivered, while this relay leads. It logs a failure and tries again
// later; a failure never stops the relay.
type retentionWorker struct {
	Pipeline
	age        time.Duration // 0: delete nothing
	status     func() pump.Status
	partitions *partitionKeeper

	caughtUp time.Time      // when the last successful pass began; zero before the first
	memo     retention.Memo // the rows that earlier passes had to keep, so that the next need not read the whole ledger

	deleted     atomic.Uint64 // rows; those of dropped partitions are not counted
	lastSuccess atomic.Int64  // Unix seconds of the last successful pass, or else of the first attempt; 0 before that
}

const (
	retentionStart = 10 * time.Second // after the start of the relay, and again until it leads
	// The pause between two passes is a tenth of the age, within these bounds.
	retentionMinPause = time.Minute
	retentionMaxPause = time.Hour

	retentionWait = 30 * time.Second // for the confirmed LSN
	// A pass that lasts for retentionLimit is reported, and one that makes no progress for so long is ended. A shorter
	// time would not do for the count of a large partition, which is a single statement.
	retentionLimit = 6 * time.Hour
)

// retentionPause returns the pause between two passes, and between two checks of the partitions. age may be 0.
func retentionPause(age time.Duration) time.Duration {
	if age == 0 {
		return retentionMaxPause
	}
	return max(retentionMinPause, min(age/10, retentionMaxPause))
}

// RegisterMetrics adds the metrics that Run has beside the monitor's, without values. It serves to check alert rules
// and dashboards.
func RegisterMetrics(registry *prometheus.Registry) {
	(&retentionWorker{}).register(registry)
	(&partitionKeeper{}).register(registry)
	(&healer{}).register(registry)
}

// timeGauge derives a gauge from a time in Unix seconds. It is NaN while that is 0.
func timeGauge(name, help string, at *atomic.Int64, value func(time.Time) float64) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
		if seconds := at.Load(); seconds != 0 {
			return value(time.Unix(seconds, 0))
		}
		return math.NaN()
	})
}

// register adds the metrics.
func (w *retentionWorker) register(registry *prometheus.Registry) {
	registry.MustRegister(
		prometheus.NewCounterFunc(
			prometheus.CounterOpts{Name: "relay_retention_deleted_rows_total", Help: "Rows of the outbox that --retention has deleted, without those of dropped partitions."},
			func() float64 { return float64(w.deleted.Load()) }),
		timeGauge("relay_retention_last_success_timestamp_seconds",
			"Unix time of the last successful pass of --retention, or of the first attempt if no pass has succeeded. NaN before the first attempt, and without --retention.",
			&w.lastSuccess, func(at time.Time) float64 { return float64(at.Unix()) }),
	)
}

// start begins a goroutine that runs passes of retention while the relay leads, until stop is called. It does nothing
// if w.age is 0, which turns retention off.
func (w *retentionWorker) start(ctx context.Context) (stop func()) {
	if w.age == 0 {
		return func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	var owner sync.WaitGroup
	owner.Go(func() {
		for pause := retentionStart; servers.Pause(ctx, pause) == nil; {
			pause = retentionStart
			if s := w.status(); s.Leading() {
				w.pass(ctx, retentionWait, retentionLimit)
				pause = retentionPause(w.age)
			}
		}
	})
	return func() {
		cancel()
		owner.Wait()
	}
}

// pass deletes what is old and delivered, in at most two attempts. It records a success in w.caughtUp and
// w.lastSuccess, and logs a failure. slack is the time that it may spend waiting without counting as slow.
//
// It goes on for as long as it makes progress: a partition is dropped only after one pass has compared all its rows. It
// ends after limit without progress, as on a server that has stopped answering.
func (w *retentionWorker) pass(ctx context.Context, slack, limit time.Duration) {
	began := time.Now()
	w.lastSuccess.CompareAndSwap(0, began.Unix()) // so that an alert also fires if no pass ever succeeds
	defer w.warnIfSlow(ctx, slack, limit)()

	watched, cancel := context.WithCancel(ctx)
	defer cancel()
	watchdog := time.AfterFunc(limit, cancel)
	defer watchdog.Stop()
	progress := func() { watchdog.Reset(limit) }

	result, err := w.attempt(watched, progress)
	// Routine work, such as a rewrite of the table, can fail one attempt, which is not worth a warning.
	if err != nil && watched.Err() == nil {
		w.Log.Debug("old events could not be deleted, trying again", "reason", human.OneLine(err.Error()))
		result, err = w.attempt(watched, progress)
	}
	w.warnKept(result)
	switch {
	case ctx.Err() != nil: // the relay is stopping
	case err == nil:
		w.caughtUp = began
		w.lastSuccess.Store(time.Now().Unix())
	case watched.Err() != nil:
		w.warnFailed("a pass has made no progress for "+human.Span(limit), "relay doctor")
	default:
		w.warnFailed(human.OneLine(err.Error()), finding.Fix(w.AdviseOnLostStream(ctx, err)))
	}
}

// warnIfSlow sets a timer that warns if the pass that begins now takes too long: longer than limit, or so long that
// retention cannot keep up with the writers, even if slack is allowed for waiting. The pass calls stop at its end.
func (w *retentionWorker) warnIfSlow(ctx context.Context, slack, limit time.Duration) (stop func()) {
	after := limit
	reason := "a pass has not ended within " + human.Span(limit)
	fix := "index created_at and the id; if both have an index, partition the outbox by day"

	// This pass deletes the rows that were written in as much time as has passed since the last successful pass began,
	// at w.caughtUp. If that takes longer than writing them did, each further pass has more to do.
	writingTime := time.Since(w.caughtUp)
	switch {
	case w.partitions.hasOlder(ctx, time.Now().Add(time.Minute-w.age)):
		// A partition is old enough to be dropped, or about to be. Its rows come due all at once.
		fix = "a pass must compare a partition whole: index created_at and the id, and see docs/sizing.md"
	case !w.caughtUp.IsZero() && writingTime+slack < limit:
		after = writingTime + slack
		reason = "the rows that were written in " + human.Span(writingTime) + " take longer than that to delete"
	}
	warning := time.AfterFunc(after, func() { w.warnBehind(reason, fix) })
	return func() { warning.Stop() }
}

func (w *retentionWorker) warnFailed(reason, fix string) {
	w.Log.Warn("old events could not be deleted, trying again later",
		"code", finding.RetentionFailed, "reason", reason, "fix", fix)
}

func (w *retentionWorker) warnBehind(reason, fix string) {
	w.Log.Warn("retention falls behind the writers", "code", finding.RetentionFailed, "reason", reason, "fix", fix)
}

// warnKept logs the old rows that stay.
func (w *retentionWorker) warnKept(result retention.Result) {
	log := w.Log
	if result.Earlier > 0 {
		log.Warn("old rows stay: they existed before relay served the table",
			"code", finding.RowsBeforeSlot, "rows", result.Earlier,
			"fix", "relay accept  # if nobody needs their events; "+human.AbandonsAll)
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

// attempt prunes once, and counts and logs what it has deleted, also after an error.
func (w *retentionWorker) attempt(ctx context.Context, progress func()) (retention.Result, error) {
	result, err := w.Prune(ctx, retention.Config{
		OlderThan: w.age, Wait: retentionWait, Gap: w.status().UnrecordedGap, Memo: &w.memo, Progress: progress,
	})
	w.deleted.Add(uint64(result.Rows))
	if result.Rows > 0 || len(result.Partitions) > 0 {
		w.Log.Info("old events are deleted", "rows", result.Rows, "partitions", result.Partitions, "older_than", w.age, "rule", result.Rule)
	}
	return result, err
}
