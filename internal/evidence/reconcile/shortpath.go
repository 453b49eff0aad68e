package reconcile

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/healing"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// This file collects the facts for [healing.PathFacts], and the rows of its short path.

// PathFacts is what is known of an automatic repair's path before its comparison, which can find further obstacles.
type PathFacts struct {
	healing.PathFacts
	horizon *Horizon // may be nil
}

// InspectPath collects the facts that decide whether an automatic repair can take the short path: from the audit's
// horizon, the tables' sizes and indexes, and a sample of the ids. Once there is an obstacle, it skips the remaining
// queries. sweeps tells whether the relay audits and sweeps.
func InspectPath(
	ctx context.Context, conn *pgx.Conn, cfg slot.Config, s slot.State, sweeps bool,
) (r PathFacts, err error) {
	if r.horizon, err = LoadHorizon(ctx, conn, cfg.Slot, s.Snapshot.Xmax); err != nil {
		return r, err
	}
	var tables []rowset.Table
	for one, ofTable := range s.Each(cfg) {
		if ofTable.Table == nil {
			continue
		}
		t := rowset.TableOf(one, ofTable)
		if err := t.FindHeaps(ctx, conn); err != nil {
			return r, err
		}
		tables = append(tables, t)
		r.Bytes += t.Blocks() * rowset.BlockBytes
		r.Inherited = r.Inherited || len(t.Catalog.Children) > 0
	}
	for i := 0; i < len(tables) && r.Obstacle() == ""; i++ {
		if err := r.inspectTable(ctx, conn, &tables[i]); err != nil {
			return r, err
		}
	}
	r.NoSweep = !sweeps
	r.NoPoint = r.horizon == nil || r.horizon.Point == nil
	if r.Obstacle() != "" {
		return r, nil
	}
	r.noteTables(tables)
	random, err := rowset.SampleIsRandom(ctx, conn, cfg.Slot, tables)
	r.OtherIDs = !random
	return r, err
}

// inspectTable notes the obstacles in a table's columns and indexes. It overwrites those of an earlier table, so the
// caller stops at the first obstacle.
func (r *PathFacts) inspectTable(ctx context.Context, conn *pgx.Conn, t *rowset.Table) error {
	indexed, err := t.TimeIndexed(ctx, conn)
	if indexed {
		indexed, err = t.Indexed(ctx, conn, outbox.ColumnID)
	}
	r.NoIndex = !indexed || t.Zoneless
	r.OtherIDs = !t.UUIDColumn()
	return err
}

// noteTables notes the obstacles that can also appear while the rows are read. There must be a point.
func (r *PathFacts) noteTables(tables []rowset.Table) {
	r.Attached = slices.ContainsFunc(tables, func(t rowset.Table) bool { return r.horizon.Point.Lacks(t.Heaps) })
	r.OtherIDs = slices.ContainsFunc(tables, rowset.Table.DerivedIDs)
}

// From returns the created_at at which the lookback begins. There must be no obstacle.
func (r *PathFacts) From() time.Time {
	p := r.horizon.Point
	return p.At.Add(-p.Backdating).Add(-healing.Margin)
}

// Widening returns why the lookback is much wider than usual, "" if it is not. There must be no obstacle.
func (r *PathFacts) Widening() string { return healing.Widening(r.horizon.Point.Backdating) }

// Selection selects the rows of one snapshot, and all messages without a receipt. The rows are those of the lookback
// unless there is an obstacle, and otherwise those beyond the horizon.
func (r PathFacts) Selection() Selection {
	if obstacle := r.Obstacle(); obstacle != "" {
		return r.LongPath(obstacle)
	}
	lookback := rowset.Slice{From: r.From().UnixMicro(), To: rowset.Latest, Null: true}
	rows := rowset.Query{Consistent: true, Indexed: true, Filter: lookback.Filter}
	return Selection{rows: rows, horizon: r.horizon, shortPath: &r}
}

// LongPath selects the rows beyond the horizon, for a reason.
func (r PathFacts) LongPath(obstacle string) Selection { return unverified(r.horizon, obstacle) }

// checkShortPath checks the conditions of the short path again, against what has been read so far. If one fails, it
// returns a widerError, on which [Run] begins again with the long path.
func (e *Evidence) checkShortPath() error {
	r := *e.Selection.shortPath
	r.noteTables(e.Rows.Tables)
	r.Restored = !e.fullyRecorded() || e.losses.Stale || e.LacksBaseline()
	r.StreamLoss = !r.horizon.Point.Describes(e.Observed, &e.header)
	r.Holes = e.lastHole != 0 || e.Unreadable != nil
	if obstacle := r.Obstacle(); obstacle != "" {
		return &widerError{r.LongPath(obstacle)}
	}
	return nil
}

// completeLookback adds the row of each message without a receipt to the rows of the short path, and then checks again
// that this path is allowed. A standby can have an event's row and lack its receipt. If that row lay outside the
// lookback, its event would look rolled back now and missing later (I11).
func (c *Comparison) completeLookback(ctx context.Context) error {
	ids := extsort.New(func(a, b stream.Key) int { return bytes.Compare(a[:], b[:]) }, c.Background)
	defer ids.Close()
	lacksReceipt := func(p proof) bool { return p.Source == verdict.Message && !c.accounted.Has(p.Sequence) }
	err := c.join(ctx, func(g group) error {
		if g.row == nil && slices.ContainsFunc(g.proofs, lacksReceipt) {
			ids.Add(g.proofs[0].Key)
		}
		return nil
	})
	if err != nil {
		return err
	}
	err = ids.Batches(rowset.FetchRows, func(batch []stream.Key) error { return c.Rows.AddByID(ctx, batch) })
	if err != nil {
		return err
	}
	return c.checkShortPath()
}
