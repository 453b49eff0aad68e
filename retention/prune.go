package retention

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// Config tells a pass what it may delete.
type Config struct {
	Slot      slot.Config
	OlderThan time.Duration // by created_at
	Wait      time.Duration // for old events that are pending, and for a lock that somebody else holds
	DryRun    bool          // only count

	// NATS leads to the stream. Without it a receipt suffices, even if its message was purged or lost since.
	NATS             *nats.Conn
	Stream, JSDomain string
	// Gap is a gap that could not be recorded with the slot. It rules out RuleSlot.
	Gap string

	// Memo carries over from one pass to the next. If it is nil, a row without evidence makes each pass read the whole
	// ledger.
	Memo *Memo

	// Progress is called after each step of the pass, so that the caller can tell a long pass from a stalled one. The
	// longest step counts the rows of a partition. It must not block, and may be nil.
	Progress func()
}

// The rules by which a pass deletes.
const (
	RuleEvidence = "evidence" // a message, a receipt, or the operator's word
	RuleSlot     = "slot"     // also the slot's position, for events from before a leader wrote receipts
)

// Result is what a pass did, or would do.
type Result struct {
	Rows       int64    // deleted one by one
	Partitions []string // dropped
	Busy       []string // old partitions that stay, because one of their rows must
	Rule       string   // RuleSlot if a row had no other evidence, else RuleEvidence

	// Old rows that stay.
	Earlier int64  // they existed before relay served the table
	Parked  int64  // their events are parked
	Missing int64  // the stream should have their events
	Unknown int64  // there is no evidence either way
	Doubt   string // why not, if Unknown is not 0

	Recent int64 // rows that stay because only their created_at, which has no time zone, is old enough, and not their commit

	Failed outbox.Table // the table of the error
}

// Errors of a pass.
var (
	ErrNoCreatedAt  = errors.New("the table has no column created_at with a time: nothing tells how old a row is")
	ErrNotConfirmed = errors.New("the relay has not delivered everything yet: is one running?")
	// Deprecated: Prune no longer needs the publication's comment, and never returns this error.
	ErrUnmarked = errors.New("the publication's comment does not say where the slot begins for the table: which rows are sent?")
)

// pruner is one pass through all tables.
type pruner struct {
	Config
	conn       *pgx.Conn
	before     time.Time // rows that were created earlier may be deleted
	tables     []rowset.Table
	hidden     map[outbox.Table]bool // by row level security
	partitions map[uint32]*partition // that are dropped as a whole, by OID
	leftovers  []rowset.Table        // the partitions that an earlier pass began to detach, each as a table of its own

	// Each comparison of the pass adds to these.
	result    Result
	keptTally reconcile.Tally                    // the rows that stay
	shared    *extsort.Sorter[reconcile.Verdict] // the rows that stay and share their id, until countShared
	pending   int64                              // the old rows whose events the slot has still to deliver
	failed    map[uint32]bool                    // the heaps in which a deletion has failed
	skipped   error                              // about the hidden tables
	err       error                              // of the last table that failed
}

// lockTimeout bounds the wait of a statement for a lock. Others wait behind the statement.
const lockTimeout = 2 * time.Second

// Prune deletes old rows that are delivered. conn must not be in a transaction. If the slot, the publication or the
// tables cannot be used, the error is a *finding.UnfitError. The result tells what was deleted, even after an error. An
// error of one table does not keep Prune from the others.
//
// With a conn from pgx.Connect2 or pgxpool.New2, Prune works as for a role without REPLICATION: it does not read the
// timeline history of a promoted server.
func Prune(ctx context.Context, conn *pgx.Conn, cfg Config) (Result, error) {
	state, err := slot.Inspect(ctx, conn, cfg.Slot)
	if err != nil {
		return Result{}, err
	}
	found := state.Findings(cfg.Slot)
	if err := state.Bearable(cfg.Slot, found).Err(); err != nil {
		return Result{}, err
	}
	// A crash of the server can undo a deletion, and the next pass repeats it. So these commits need not wait for the
	// disk.
	err = pgtext.Apply(ctx, conn.PgConn(), "SET synchronous_commit = off;"+pgtext.SetTimeout("lock_timeout", lockTimeout))
	if err != nil {
		return Result{}, wrap("prepare the session", err)
	}
	// found.Err is the failure of the tables that are dropped or unpublished, if any. The pass goes on with the others,
	// and reports it at the end.
	p := newPruner(conn, cfg, state.At, found.Err())
	defer p.shared.Close()
	p.Slot.Tables = nil // include adds those that can be pruned
	for tableCfg, tableState := range state.Each(cfg.Slot) {
		if tableState.Table != nil && tableState.Table.Published {
			p.fail(tableCfg.Table, p.include(ctx, tableCfg, tableState)) // a nil error is no failure
		}
	}
	if len(p.Slot.Tables) == 0 {
		return p.result, p.err
	}
	defer p.release(ctx)
	walkErr := p.walk(ctx)
	reportErr := p.report() // also after an error, since the result counts then, too
	return p.result, cmp.Or(walkErr, reportErr, p.unconfirmed(), p.skipped, p.err)
}

// newPruner begins a pass at the server's time now, and empties a memo that is too old. err is a failure to report at
// the end, or nil. The caller closes the sorter pruner.shared.
func newPruner(conn *pgx.Conn, cfg Config, now time.Time, err error) *pruner {
	if cfg.Progress == nil {
		cfg.Progress = func() {}
	}
	cfg.Memo = cmp.Or(cfg.Memo, &Memo{})
	cfg.Memo.expire(time.Now())
	return &pruner{
		Config: cfg, conn: conn, before: now.Add(-cfg.OlderThan), err: err,
		shared: extsort.New(byLocation, false),
		hidden: map[outbox.Table]bool{}, partitions: map[uint32]*partition{}, failed: map[uint32]bool{},
	}
}

// forOthers undoes the settings for reading rows that would change what other statements do, such as a user's trigger.
const forOthers = "RESET row_security; RESET enable_seqscan;"

// release applies forOthers, since the connection can be an application's. A broken one needs no reset.
func (p *pruner) release(ctx context.Context) { _ = pgtext.Apply(ctx, p.conn.PgConn(), forOthers) }

// fail notes the error of one table, if there is one. The pass goes on.
func (p *pruner) fail(table outbox.Table, err error) {
	if err != nil {
		p.err = err
		p.result.Failed = table
	}
}

// include adds a table and its partitions to the pass, and notes whether row security may hide some of its rows. It
// fails if the table has no created_at, or the role may not read it.
func (p *pruner) include(ctx context.Context, one slot.Config, state slot.State) error {
	t := rowset.TableOf(one, state)
	if t.Created == "" {
		return fmt.Errorf("table %s: %w", one.Table, ErrNoCreatedAt)
	}
	// The subquery reads no row, but fails if the role may not read the table.
	var hidden bool
	query := "SELECT row_security_active($1::text) WHERE NOT EXISTS (SELECT FROM " + one.Table.SQL() + " LIMIT 0)"
	if err := p.conn.QueryRow(ctx, query, pgx.QueryExecModeExec, one.Table.SQL()).Scan(&hidden); err != nil {
		return wrap("read "+one.Table.String(), err)
	}
	if err := p.findPartitions(ctx, t); err != nil {
		return err
	}
	p.Slot.Tables = append(p.Slot.Tables, one.Table)
	p.tables = append(p.tables, t)
	p.hidden[one.Table] = hidden
	return nil
}

// old selects the rows that are old enough.
func (p *pruner) old(t rowset.Table) string {
	condition := t.Created + " < " + rowset.Timestamp(p.before)
	// A query of a plain table also returns the rows of its inheritance children. Those stay: a child may be an
	// archive.
	if t.Catalog.Kind != "p" {
		condition += fmt.Sprintf(" AND tableoid = %d", t.Catalog.OID)
	}
	return condition
}

// due selects the old rows apart from those of young partitions, which wait until their whole partition can be dropped.
// It is for tables that are not read in slices. A condition on tableoid rules out an index-only scan, so slices end
// before the young partitions instead: see cutoff.
func (p *pruner) due(t rowset.Table) string {
	condition := p.old(t)
	for oid, part := range p.partitions {
		if part.parent == t.Table && part.young {
			condition += fmt.Sprintf(" AND tableoid <> %d", oid)
		}
	}
	return condition
}

func wrap(doing string, err error) error {
	if err != nil {
		err = fmt.Errorf("%s: %w", doing, err)
	}
	return err
}
