// Package audit lets the leader compare the outbox with the stream continuously.
//
// Every few seconds it checks what costs no table scan: the tables' statistics, the stream's state and the ledger's size. New
// rows lead to an incremental pass, which compares the rows of recent transactions with recent receipts. Anything that such a
// pass cannot explain, and any removal that the stream's limits do not explain, leads to a full pass.
//
// Each leader begins with a full pass. The horizon of the last pass is stored only for the automatic repair.
package audit

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/extsort"
	"github.com/relay/relay/internal/human"
	"github.com/relay/relay/internal/ledger"
	"github.com/relay/relay/internal/reconcile"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/pump"
)

// DefaultEvery is the default of Auditor.Every, and the longest time between two checks.
const DefaultEvery = 10 * time.Second

// Auditor audits one slot while its relay leads. Only Summary may be called concurrently.
type Auditor struct {
	servers.Config
	// Every is the least pause between two passes. If it is negative, the only passes are those that begin or compact the ledger.
	Every    time.Duration
	Relay    *pump.Pump
	Recorder *ledger.Recorder
	Log      *slog.Logger

	summary atomic.Pointer[reconcile.Summary]
	progress
	pauses
	noSpace  bool            // the last pass could not sort
	failures int             // since the last pass
	said     map[string]bool // warnings that are logged once
}

// Summary returns the latest result, nil if there is none or this relay does not audit.
func (a *Auditor) Summary() *reconcile.Summary {
	if s := a.Relay.Status(); !s.Leading() || a.Every < 0 {
		return nil
	}
	return a.summary.Load()
}

// Start audits until stop is called. A failure is logged and retried, and never affects delivery.
func (a *Auditor) Start(ctx context.Context) (stop func()) {
	a.said = map[string]bool{}
	tick := min(cmp.Or(max(a.Every, 0), DefaultEvery), DefaultEvery)
	ctx, cancel := context.WithCancel(ctx)
	var owner sync.WaitGroup
	owner.Go(func() {
		for reconcile.Pause(ctx, tick) == nil {
			if s := a.Relay.Status(); !s.Leading() {
				a.progress = progress{}
			} else if err := a.turn(ctx); ctx.Err() == nil && !errors.Is(err, errNotDue) {
				a.noteFailure(err)
			}
		}
	})
	return func() {
		cancel()
		owner.Wait()
	}
}

var errNotDue = errors.New("no pass is due")

// stalledAfter ends a turn that makes no progress, as on a silent connection.
const stalledAfter = 10 * time.Minute

func (a *Auditor) turn(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watchdog := time.AfterFunc(servers.QuestionTimeout, cancel)
	defer watchdog.Stop()
	return a.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) error {
		return a.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			now, err := a.check(ctx, conn, nc)
			if err != nil {
				return err
			}
			if !a.passDue(now) {
				return errNotDue
			}
			watchdog.Reset(stalledAfter)
			rested := time.Now()
			err = a.pass(ctx, conn, nc, now, func(string, uint64, uint64) { // rest as long as the last piece took
				watchdog.Reset(stalledAfter)
				_ = reconcile.Pause(ctx, min(time.Since(rested), 500*time.Millisecond)) // the next step sees the end of ctx
				rested = time.Now()
			})
			a.noSpace = errors.Is(err, extsort.ErrNoSpace)
			return err
		})
	})
}

// noteFailure logs a missing privilege at once, and another failure if it persists while events are being delivered.
func (a *Auditor) noteFailure(err error) {
	if err == nil {
		a.failures = 0
		return
	}
	const persistent = 3
	if a.Relay.Status().WaitingFor == "" {
		a.failures++
	}
	reason := human.OneLine(err.Error())
	switch {
	case errors.As(err, new(*finding.UnfitError)):
		a.warnOnce(reason, finding.Fix(err))
	case errors.Is(err, extsort.ErrNoSpace):
		a.warnOnce(extsort.ErrNoSpace.Error(), "give relay a writable temporary directory; until then the ledger cannot be compacted, and stops growing")
	case a.failures == persistent:
		a.failures++
		a.Log.Warn("the audit fails, trying again", "code", finding.AuditUnavailable, "reason", reason, "fix", finding.Fix(err))
	default:
		a.Log.Debug("the audit failed", "reason", reason)
	}
}

func (a *Auditor) warnOnce(reason, fix string) {
	if !a.said[reason] {
		a.said[reason] = true
		a.Log.Warn("the audit cannot run; delivery continues", "code", finding.AuditUnavailable, "reason", reason, "fix", fix)
	}
}

// publish makes a result visible, and logs a change.
func (a *Auditor) publish(s *reconcile.Summary) {
	old := a.summary.Load()
	if s = reconcile.Latest(old, s); s == nil {
		return
	}
	a.summary.Store(s)
	if old = cmp.Or(old, &reconcile.Summary{}); old.Missing == s.Missing && old.Unknown == s.Unknown {
		return
	}
	for _, f := range s.Findings() {
		if f.Level == finding.Fail {
			a.Log.Error("events are missing", "code", f.Code, "events", s.Missing, "reason", f.Text, "fix", f.Fix)
		} else {
			a.Log.Warn("the delivery of events is unknown", "code", f.Code, "events", s.Unknown, "reason", f.Text, "fix", f.Fix)
		}
	}
	if s.Missing+s.Unknown == 0 {
		a.Log.Info("no event is missing any more")
	}
}
