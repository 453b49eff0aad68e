package balance

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// Config tells what to compare.
type Config struct {
	servers.Config
	Since time.Time     // compare only the rows that were created since then; zero: all
	Wait  time.Duration // for the relay to store what is pending
	Most  uint64        // messages that Find reads in a row; 0: as many as it takes
	// Progress is told what the comparison does, and how much of it is done. May be nil.
	Progress func(doing string, done, of uint64)
	// OnTransaction is told by [Compare] the stream sequence of each message whose row it has found, or whose
	// transaction it has found rolled back. The calls are in no particular order, and can repeat. May be nil.
	OnTransaction func(sequence uint64, rolledBack bool)
	// GaveWay gets the reason when the work starts again, because it has released its lock on the tables for a
	// migration. May be nil.
	GaveWay func(reason string)
	// Starved gets the reason, with the session that wanted the lock, when the work has given way three times and still
	// restarts a minute after the first. It is called at most once a minute, and the work goes on. May be nil.
	// [Heal] does not call it, but logs the reason and stores it for status.
	Starved func(reason string)
	// KeepsSnapshot gets the reason when [Compare] starts again, and then keeps its snapshot to the end. May be nil.
	KeepsSnapshot func(reason string)
}

// Errors of comparisons that could not be made without a ledger.
//
// Deprecated: They are no longer returned.
var (
	ErrForgetful = errors.New("the stream removes messages by other rules than age and size: nothing can be compared")
	ErrNoRows    = errors.New("the table is empty and the stream is not: rows that are deleted at once cannot be compared")
	ErrWhere     = errors.New("the table has no created_at: nothing tells which events are older than relay's service")
)

// Compare compares tables and stream, and changes nothing. It holds a snapshot only while it reads the tables. If a row
// that a verdict needs has changed after that, it starts again and keeps its snapshot.
func Compare(ctx context.Context, cfg Config) (*Report, error) {
	report := &Report{}
	err := servers.KeptAlive(cfg.Config).WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		verify := func(s reconcile.Selection) error {
			return cfg.persist(ctx, conn, nil, func() error {
				return compare(ctx, conn, s, cfg.options(), func(ctx context.Context, c *comparison) error {
					report = c.report
					return c.tellTransactions(ctx, cfg.OnTransaction)
				})
			})
		}
		err := verify(reconcile.Briefly(cfg.Since))
		if !errors.Is(err, rowset.ErrChanged) {
			return err
		}
		if cfg.KeepsSnapshot != nil {
			cfg.KeepsSnapshot(err.Error())
		}
		cfg.warnOfForgetting(err)
		return verify(reconcile.Everything(cfg.Since))
	})
	return report, err
}

// changedError is a [rowset.ErrChanged] with the events that the comparison had found missing by then.
type changedError struct {
	error
	atStake reconcile.Vanished
}

func (e *changedError) Unwrap() error { return e.error }

// warnOfForgetting names the events that a comparison had found missing when rows changed, because no later one finds
// an event whose row is gone. Without such events the restart is routine: retention deletes delivered rows.
func (cfg Config) warnOfForgetting(err error) {
	changed, is := errors.AsType[*changedError](err)
	if !is || changed.atStake.Events == 0 {
		return
	}
	servers.LogOf(cfg.Config).Warn("events seemed to be missing before the comparison started again",
		"code", finding.EventsVanished, "events", changed.atStake.Events,
		"reason", "the report will lack those whose rows have left the outbox", "event_ids", changed.atStake.IDs,
		"fix", "if the report has fewer missing events, keep this line, and check its events with relay trace")
}

// options are those of a command that an operator has started.
func (cfg Config) options() reconcile.Options {
	return reconcile.Options{Config: cfg.Config, Wait: cfg.Wait, Peek: true, Progress: cfg.Progress}
}

// comparison is a comparison with its report.
type comparison struct {
	*reconcile.Comparison
	report  *Report
	rules   stream.Rules
	absent  *extsort.Sorter[reconcile.Verdict] // the rows whose events are neither settled nor pending, by location
	unsent  []string                           // ids of events that can never be stored, or whose id another event has
	reused  []string                           // of those, the ids that another event has
	oldest  int64                              // the lowest created_at, in Unix microseconds
	writers writers
	doubts  verdict.Doubts
	ids     unsentIDs
	atStake reconcile.Vanished // the events that relay owes, which would vanish with their rows

	parkedAlone map[stream.Key]bool // the parked ids that only one row has
	// planRewritten is [reconcile.Planned.Rewritten]. It shows a rewrite also where no delivered row does.
	planRewritten bool
}

// compare makes one comparison of tables and stream, fills its report, and calls do while the rows can still be read.
// It does not start again after giving way to a migration: [Config.persist] does that.
func compare(
	ctx context.Context, conn *pgx.Conn, s reconcile.Selection, o reconcile.Options,
	do func(context.Context, *comparison) error,
) error {
	return o.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) error {
		return reconcile.Run(ctx, conn, nc, s, o, func(ctx context.Context, base *reconcile.Comparison) error {
			c := newComparison(base)
			defer c.absent.Close()
			err := c.fillReport(ctx, conn, s)
			if errors.Is(err, rowset.ErrChanged) {
				return &changedError{err, c.atStake}
			}
			if err != nil {
				return err
			}
			return do(ctx, c)
		})
	})
}

// fillReport reports on the rows, and on the stream's messages and losses if the selection has them.
func (c *comparison) fillReport(ctx context.Context, conn *pgx.Conn, s reconcile.Selection) error {
	// With the wrong subjects every missing event would look unstorable.
	failures := c.Observed.Findings(c.Subject.String()).From(finding.Fail)
	if err := diagnosis.Failed(failures, finding.StreamSubjects); err != nil {
		return err
	}
	if c.Unreadable != nil && !c.hasLedger() { // neither stream nor ledger can give evidence
		return c.Unreadable
	}
	if err := c.reportRows(ctx); err != nil {
		return err
	}
	if !s.ReadsStream() {
		return nil
	}
	if err := c.reportMessages(ctx, conn); err != nil {
		return err
	}
	return c.reportLosses(ctx, 0)
}

func newComparison(base *reconcile.Comparison) *comparison {
	return &comparison{
		Comparison: base, report: &Report{Rows: base.Rows.Len(), WaitingWAL: base.Unconfirmed},
		rules:  base.Observed.Rules(base.Subject, base.Observed.MaxPayload, len(repairOrigin(base).String())),
		absent: extsort.New(byLocation, false), writers: writers{},
		doubts:      base.Doubts(),
		parkedAlone: map[stream.Key]bool{},
	}
}

// hasLedger reports whether the ledger is available to the comparison.
func (c *comparison) hasLedger() bool { return c.NoLedger == nil }

func byLocation(a, b reconcile.Verdict) int { return rowset.ByLocation(a.Row, b.Row) }

// repairOrigin is the origin of a repair beside the relay: no position of the slot would be right between its messages.
func repairOrigin(c *reconcile.Comparison) outbox.Origin {
	// A role that may neither replicate nor call pg_control_system() goes by what the leader has recorded or sent.
	begin, _ := c.State.Begin(c.Slot)
	system := cmp.Or(c.State.SystemID, begin.Identity.System, c.State.Newest.Origin.System, "0")
	return outbox.Origin{Slot: c.Slot.Slot + outbox.RepairSuffix, System: system}
}

// rowVisitor gets a row that was read whole, with its verdict.
type rowVisitor func(reconcile.Verdict, rowset.Order, *outbox.Event)

// fetch reads whole rows whose events are neither settled nor pending, and calls visit for each. It reads only those
// whose verdicts are wanted, and that meet the SQL condition where, unless that is empty.
func (c *comparison) fetch(
	ctx context.Context, wanted func(reconcile.Verdict) bool, where string, visit rowVisitor,
) error {
	done := uint64(0)
	return c.absent.Batches(rowset.FetchRows, func(batch []reconcile.Verdict) error {
		c.Progress.Count("reading the rows that the stream lacks", done, uint64(c.absent.Len()))
		done += rowset.FetchRows
		var chosen []reconcile.Verdict
		for _, a := range batch {
			if wanted(a) {
				chosen = append(chosen, a)
			}
		}
		return c.fetchAll(ctx, chosen, where, visit)
	})
}

// fetchAll reads the rows of some verdicts, and visits those that meet an SQL condition.
func (c *comparison) fetchAll(ctx context.Context, all []reconcile.Verdict, where string, visit rowVisitor) error {
	return c.Rows.FetchWhere(ctx, rowsOf(all), where, func(i int, order rowset.Order, ev *outbox.Event) error {
		visit(all[i], order, ev)
		return nil
	})
}

func rowsOf(all []reconcile.Verdict) []rowset.Row {
	rows := make([]rowset.Row, len(all))
	for i, a := range all {
		rows[i] = a.Row
	}
	return rows
}
