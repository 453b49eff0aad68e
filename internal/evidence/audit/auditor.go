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
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/pump"
)

// Defaults of an Auditor.
const (
	DefaultEvery     = 10 * time.Second // also the longest time between two checks
	DefaultSweepRate = 1_000_000
)

// Auditor audits one slot while its relay leads. Only Summary and LastRollback may be called concurrently.
type Auditor struct {
	servers.Config
	// Every is the least pause between two passes. If it is negative, the only passes are those that the ledger needs.
	Every time.Duration
	// SweepRate is the bytes of a large table that a sweep reads in a second. If it is negative, such a table is not
	// swept.
	SweepRate int64
	Relay     *pump.Pump
	Recorder  *ledger.Recorder
	Log       *slog.Logger
	// SendLate sends the rows of a slice that were never stored, and returns how many there still lack their events.
	SendLate func(context.Context, rowset.Slice, reconcile.Options) (left uint64, err error)

	// These three are what Summary reads. summary is the latest result.
	summary atomic.Pointer[diagnosis.Summary]
	// working is when the audit last did all that was due, or else when it began, in Unix nanoseconds. It is 0 while
	// the relay stands by.
	working atomic.Int64
	// sweepsFail means that the sweeps of a large table keep failing. noteSweepFailure sets and clears it.
	sweepsFail atomic.Bool
	rollback   atomic.Pointer[ledger.Rollback] // see LastRollback
	term
	failures int             // turns in a row that have failed; one while the relay itself waits does not count
	warned   bool            // the log has said that the audit keeps failing; cleared when turns and sweeps succeed
	said     map[string]bool // the reasons that warnOnce has logged
}

// Summary returns the latest result, nil if there is none or this relay does not audit.
//
// The result is marked as stale if the audit is overdue, or if its sweeps keep failing or restarting. In the latter
// case the new rows are still compared, which SweepsFail tells.
func (a *Auditor) Summary() *diagnosis.Summary {
	if s := a.Relay.Status(); !s.Leading() || a.Every < 0 {
		return nil
	}
	s := a.summary.Load()
	if s == nil {
		return nil
	}
	working := a.working.Load()
	late := working != 0 && overdue(time.Unix(0, working), time.Now(), a.Every)
	sweepsStuck := a.sweepsFail.Load() || s.Restarts != ""
	if late || sweepsStuck {
		s = new(*s) // a copy, since other goroutines read the published one
		s.Stale = true
		s.SweepsFail = !late
	}
	return s
}

// Start audits until stop is called. A failure is logged and retried, and never affects delivery.
func (a *Auditor) Start(ctx context.Context) (stop func()) {
	a.said = map[string]bool{}
	ctx, cancel := context.WithCancel(ctx)
	var owner sync.WaitGroup
	owner.Go(func() {
		defer a.stopSweep()
		for servers.Pause(ctx, a.tick()) == nil {
			status := a.Relay.Status()
			if !status.Leading() {
				a.endTerm()
				continue
			}
			a.working.CompareAndSwap(0, time.Now().UnixNano())
			err := a.takeTurn(ctx, status.Sessions)
			if ctx.Err() == nil {
				a.noteFailure(err)
			}
		}
	})
	return func() {
		cancel()
		owner.Wait()
	}
}

// tick returns the pause between two turns.
func (a *Auditor) tick() time.Duration {
	if a.Every > 0 {
		return min(DefaultEvery, a.Every)
	}
	return DefaultEvery
}

// endTerm forgets what the audit has learned while its relay led.
func (a *Auditor) endTerm() {
	a.stopSweep()
	a.term = term{}
	a.working.Store(0)
	a.sweepsFail.Store(false)
	a.rollback.Store(nil)
}

// takeTurn connects and takes a turn. The turn is cancelled when the relay's session with that number ends, or when it
// stalls. term is the context for a sweep that outlasts the turn.
func (a *Auditor) takeTurn(term context.Context, session uint64) error {
	return a.duringSession(term, session, func(ctx context.Context) error {
		return watched(ctx, servers.QuestionTimeout, func(ctx context.Context, alive func()) error {
			return a.connected(ctx, func(ctx context.Context, conn *pgx.Conn, nc *nats.Conn) error {
				t := &turn{Auditor: a, conn: conn, nc: nc, alive: alive}
				return t.take(ctx, term)
			})
		})
	})
}

// stalledAfter ends work that makes no progress, as on a silent connection.
const stalledAfter = 10 * time.Minute

// watched ends the context of do unless do calls alive in time: within first, and then every stalledAfter.
func watched(ctx context.Context, first time.Duration, do func(ctx context.Context, alive func()) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watchdog := time.AfterFunc(first, cancel)
	defer watchdog.Stop()
	return do(ctx, func() { watchdog.Reset(stalledAfter) })
}

func (a *Auditor) connected(ctx context.Context, do func(context.Context, *pgx.Conn, *nats.Conn) error) error {
	return a.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) error {
		return servers.KeptAlive(a.Config).WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			return do(ctx, conn, nc)
		})
	})
}

// persistent is the number of failures in a row that routine work does not explain, such as a restart or a rewrite of
// the table.
const persistent = 3

// noteFailure counts and logs the result of a turn, which has succeeded if err is nil. It warns at once of a cause that
// only the operator can remove, such as a missing privilege, and of any other failure if it persists. A turn does not
// count as failed while the relay itself is waiting.
func (a *Auditor) noteFailure(err error) {
	if err == nil {
		a.failures = 0
		a.warned = a.warned && a.failedSweeps > 0 // a good turn says nothing about a sweep that waits for its retry
		return
	}
	if rowset.GaveWay(err) {
		a.Log.Info("giving way, and starting again", "work", "audit", "reason", err)
		return
	}
	if errors.Is(err, errNotHeld) {
		a.Log.Debug("the audit waits", "reason", err)
		return
	}
	if a.Relay.Status().WaitingFor == "" {
		a.failures++
	}
	reason := human.OneLine(err.Error())
	switch {
	case errors.As(err, new(*finding.UnfitError)):
		a.warnOnce(reason, finding.Fix(err))
	case errors.Is(err, extsort.ErrNoSpace):
		a.warnOnce(extsort.ErrNoSpace.Error(), "give relay a writable temporary directory; until then large tables are not swept")
	case max(a.failures, a.failedSweeps) >= persistent && !a.warned:
		a.warned = true
		a.Log.Warn("the audit fails, trying again",
			"code", finding.AuditUnavailable, "reason", reason, "fix", finding.Fix(err))
	default:
		a.Log.Debug("the audit failed", "reason", reason)
	}
}

func (a *Auditor) warnOnce(reason, fix string) {
	if !a.said[reason] {
		a.said[reason] = true
		a.Log.Warn("the audit cannot run; delivery continues",
			"code", finding.AuditUnavailable, "reason", reason, "fix", fix)
	}
}

// publish makes a result visible, and logs a change.
func (a *Auditor) publish(s *diagnosis.Summary) { a.show(diagnosis.Latest(a.summary.Load(), s)) }

// publishStored is publish for the result that relay_state has.
func (a *Auditor) publishStored(s *diagnosis.Summary) {
	a.show(diagnosis.LatestWithStored(s, a.summary.Load()))
}

// show makes s the latest result, unless it is nil. It logs only if the number of missing or unknown events has
// changed.
func (a *Auditor) show(s *diagnosis.Summary) {
	old := a.summary.Load()
	if s == nil {
		return
	}
	a.summary.Store(s)
	old = cmp.Or(old, &diagnosis.Summary{})
	if old.Missing == s.Missing && old.Unknown == s.Unknown {
		return
	}
	for _, f := range s.Findings() {
		if f.Code == finding.EventsMissing {
			a.Log.Error("events are missing", "code", f.Code, "events", s.Missing, "reason", f.Text, "fix", f.Fix)
		}
		if f.Code == finding.EventsUnknown {
			a.Log.Warn("the delivery of events is unknown",
				"code", f.Code, "events", s.Unknown, "reason", f.Text, "fix", f.Fix)
		}
	}
	if s.Missing+s.Unknown == 0 {
		a.Log.Info("no event is missing any more")
	}
}
