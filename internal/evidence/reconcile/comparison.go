package reconcile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Options say how a comparison goes about its work.
type Options struct {
	servers.Config

	Wait   time.Duration        // for the slot to confirm the end of the WAL
	Passed func() pglogrepl.LSN // what the leader would confirm without its delay; may be nil
	// Peek reads the pending events from a slot that stays idle, which can keep relays from taking it meanwhile.
	Peek     bool
	NoLeader bool // do not wait for a standby before that
	// Replacing is set while the slot is being replaced. The rows are then those that its successor will not deliver.
	Replacing *slot.Before

	Gap   string // a gap that only the caller knows of
	Prior Prior
	// Planned has events whose evidence is kept although no selected row has their ids. May be nil.
	Planned *Planned

	SkipHidden bool // leave out tables under row level security, instead of failing
	Background bool // fail rather than use more memory
	Progress   rowset.Progress
}

// Prior is what the first comparison of a repair has found, and the later ones no longer can.
type Prior struct {
	NeverServed bool            // no relay had served the tables
	RolledBack  ledger.Rollback // that was logged
}

// Comparison collects the evidence for a selection, and can read further rows and messages while it lasts. It belongs
// to one goroutine.
type Comparison struct {
	Options
	Evidence
	// RolledBack is the rollback that this comparison, or a prior one, has logged. WriteLedger stores it for status and
	// the alert.
	RolledBack ledger.Rollback

	nc     *nats.Conn
	ledger ledger.Ledger // outside the snapshot of the rows
	// needed has the rows that need each segment of index. WriteLedger collects them, and ReviseSegments stores them.
	needed []ledger.Need
}

// Run compares a selection of rows with the evidence of their delivery. It inspects both servers, reads the rows, waits
// for the slot to pass them, and reads ledger and stream. It then calls do, which can ask for the verdicts until it
// returns.
//
// nc may be nil: then only the ledger and the slot count. conn keeps the settings for reading rows, among them
// row_security = off.
func Run(
	ctx context.Context, conn *pgx.Conn, nc *nats.Conn, s Selection, o Options,
	do func(context.Context, *Comparison) error,
) error {
	c := &Comparison{
		Options: o, RolledBack: o.Prior.RolledBack, nc: nc, ledger: ledger.Ledger{Conn: conn, Slot: o.Slot.Slot},
	}
	c.Evidence = Evidence{
		Selection: s, NeverServed: o.Prior.NeverServed, progress: o.Progress,
		backlog: extsort.New(byKey, o.Background), proofs: extsort.New(byKey, o.Background),
	}
	defer c.backlog.Close()
	defer c.proofs.Close()
	tables, err := c.inspect(ctx, conn)
	if err != nil {
		return err
	}
	query := s.rows
	query.Background = o.Background
	query.Progress = o.Progress
	if o.Replacing != nil {
		query.Snapshot = o.Replacing.Snapshot
	}
	err = rowset.Read(ctx, o.Config, conn, tables, query, func(ctx context.Context, rows *rowset.Set) error {
		c.Rows = rows
		if err := o.Planned.announce(rows); err != nil {
			return err
		}
		if err := c.catchUp(ctx); err != nil {
			return err
		}
		if err := c.gather(ctx); err != nil {
			return err
		}
		// Once the lock is gone, retention can drop a partition, and its receipts can expire before they are read.
		// The caller of a brief selection checks for that row by row.
		if err := rows.Interrupted(); err != nil {
			return err
		}
		return do(ctx, c)
	})
	// The evidence does not support a selection that relies on the audit, so the comparison begins again with more
	// rows.
	if wider, is := errors.AsType[*widerError](err); is {
		return Run(ctx, conn, nc, wider.Selection, o, do)
	}
	return err
}

// inspect notes what both servers show before the rows are read: the catalog in c.State, where the slot began in
// c.begin, whether the ledger has chunks in c.hadChunks, and the stream in c.streamBefore. It returns the tables to
// read.
func (c *Comparison) inspect(ctx context.Context, conn *pgx.Conn) (tables []rowset.Table, err error) {
	if err := rowset.Prepare(ctx, conn); err != nil {
		return nil, err
	}
	var catalog slot.State
	if c.Replacing != nil { // the caller has inspected the slot that it replaces
		catalog = *c.Replacing.State
		c.SlotGone = true
	} else if catalog, err = slot.Inspect(ctx, conn, c.Slot); err != nil {
		return nil, err
	}
	c.State = servers.WithoutStream(catalog)
	c.begin, c.recorded = c.State.Begin(c.Slot)
	if tables, err = c.findTables(ctx, conn); err != nil {
		return nil, err
	}
	newest, err := c.ledger.Newest(ctx)
	if optional(err) != nil {
		return nil, err
	}
	err = c.observe(ctx)
	c.hadChunks = newest != 0
	c.streamBefore = c.Observed
	return tables, err
}

// findTables returns the tables to read: those of the slot, and the selection's extra relations, such as detached
// partitions. It notes in Skipped the tables that are left out. It fails if row level security hides rows, unless
// SkipHidden is set.
func (c *Comparison) findTables(ctx context.Context, conn *pgx.Conn) (tables []rowset.Table, err error) {
	if tables, c.Skipped, err = rowset.Readable(ctx, conn, c.Slot, c.State.State); err != nil {
		return nil, err
	}
	if err := rowset.Hidden(c.Skipped); err != nil && !c.SkipHidden {
		return nil, err
	}
	for _, extra := range c.Selection.extra {
		if i := slices.IndexFunc(tables, func(t rowset.Table) bool { return t.Table == extra.Table }); i >= 0 {
			extra.Joined = tables[i].Joined
		}
		tables = append(tables, extra)
	}
	if c.Selection.ReadsStream() {
		c.Skipped = append(c.Skipped, rowset.Unpublished(ctx, conn, c.Slot, c.State.State, tables)...)
	}
	return tables, nil
}

// Observe inspects the stream.
func Observe(ctx context.Context, nc *nats.Conn, cfg servers.Config) (ledger.Observation, error) {
	s, err := stream.Inspect(ctx, nc, cfg.NATS.JSDomain, cfg.Stream)
	return ledger.Observation{State: s, At: time.Now(), MaxPayload: nc.MaxPayload()}, err
}

// observe updates Observed, if there is a connection to NATS. It fails if the stream was recreated since inspect.
func (c *Comparison) observe(ctx context.Context) (err error) {
	if c.nc == nil {
		return nil
	}
	if c.Observed, err = Observe(ctx, c.nc, c.Config); err != nil {
		return err
	}
	if !c.streamBefore.At.IsZero() && !c.streamBefore.Created.Equal(c.Observed.Created) {
		return fmt.Errorf("stream %s was recreated during the comparison: try again", c.Stream)
	}
	return nil
}

// Complete reports whether every row that the slot is responsible for was selected.
func (c *Comparison) Complete() bool {
	for _, s := range c.Skipped {
		if s.Served {
			return false
		}
	}
	return c.Selection.AllRows() && len(c.State.JudgeServed(c.Slot)) == 0
}

// gather reads the evidence. For a selection of few rows it takes a first look, at only the evidence around their
// created_at, so that the cost follows the selection and not the size of the ledger. Time only guides that search:
// unless it settles every row, the whole ledger is read.
func (c *Comparison) gather(ctx context.Context) error {
	s := &c.Selection
	if s.exhaustive() || s.ReadsStream() || s.wholeLedger {
		return c.read(ctx, false)
	}
	if err := c.read(ctx, true); err != nil {
		return err
	}
	if s.glance { // the caller decides whether to look further
		return nil
	}
	if enough, err := c.firstLookSuffices(ctx); enough || err != nil {
		return err
	}
	return c.read(ctx, false)
}

// read takes one look at the evidence: it collects the backlog, the ledger's entries and the stream's messages, and
// derives the facts that hold for all rows. It discards what an earlier look has found. firstLook limits it to the
// evidence around the rows' times.
func (c *Comparison) read(ctx context.Context, firstLook bool) error {
	c.proofs.Close() // empties the sorter, which stays usable
	c.look = look{firstLook: firstLook}
	backlog := c.backlog.Sorted()
	for backlog.Peek() != nil {
		c.add(backlog.Pop())
	}
	if err := cmp.Or(backlog.Err(), c.readLedger(ctx)); err != nil {
		return err
	}
	if err := c.checkSelection(); err != nil {
		return err
	}
	if err := c.readStream(ctx); err != nil {
		return err
	}
	if c.Selection.OnShortPath() {
		if err := c.completeLookback(ctx); err != nil {
			return err
		}
	}
	return c.conclude(ctx)
}

// checkSelection returns a wider selection as an error if the ledger no longer supports what the audit has stored.
func (e *Evidence) checkSelection() error {
	switch s := &e.Selection; {
	case s.OnShortPath():
		return e.checkShortPath()
	case s.BeyondHorizon() && !e.supports(s.horizon):
		return &widerError{unverified(nil, s.obstacle)}
	}
	return nil
}

// conclude derives from what was read the facts that hold for all rows, and leaves them in c.past: whether a relay has
// ever served the tables, whether the slot can stand in for receipts, and where the history has forked.
func (c *Comparison) conclude(ctx context.Context) error {
	c.NeverServed = c.NeverServed || c.traces().NeverServed()
	if err := c.inspectSlotRule(ctx); err != nil {
		return err
	}
	if err := c.collectHistory(ctx); err != nil {
		return err
	}
	// If messages were read, the rules need to know on which side of a fork each lies, and how far retention has come.
	if c.messagesRead > 0 {
		c.errForks = c.readForks(ctx) // the verdicts go on without the forks, and LogRollbacks reports the error
		if err := c.join(ctx, c.survey); err != nil {
			return err
		}
	}
	c.past = c.pastOf()
	return nil
}
