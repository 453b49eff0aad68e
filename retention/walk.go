package retention

import (
	"context"
	"maps"
	"slices"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
)

// walk deletes the old rows of all tables: in slices where indexes allow that, and else after one comparison.
func (p *pruner) walk(ctx context.Context) error {
	byCutoff, unindexed, err := p.plan(ctx)
	if err != nil {
		return err
	}
	for _, cutoff := range slices.Sorted(maps.Keys(byCutoff)) {
		if err := p.walkSlices(ctx, byCutoff[cutoff], cutoff); err != nil {
			return err
		}
	}
	if len(unindexed) > 0 {
		if _, err := p.prune(ctx, reconcile.Old(only(unindexed, p.due), p.leftovers)); err != nil {
			return err
		}
	}
	p.dropPartitions(ctx, func(*partition) bool { return true })
	return nil
}

// plan sorts the tables by how they are read. byCutoff has those that can be read in slices, by the created_at at which
// the slices end. Tables with the same cutoff share a walk, and so its reads of the ledger. unindexed has the others,
// which lack an index or have row security, and are read in one comparison.
func (p *pruner) plan(ctx context.Context) (byCutoff map[int64][]rowset.Table, unindexed []rowset.Table, err error) {
	all := slices.Concat(p.tables, p.leftovers)
	// Slices need an index on the id. Without one, each would scan the tables for the rows that share its ids.
	findsSameIDs, err := rowset.FindsSameIDs(ctx, p.conn, all)
	if err != nil {
		return nil, nil, err
	}
	byCutoff = map[int64][]rowset.Table{}
	for _, t := range all {
		indexed, err := t.TimeIndexed(ctx, p.conn)
		switch {
		case err != nil:
			return nil, nil, err
		case indexed && findsSameIDs && !p.hidden[t.Table]:
			byCutoff[p.cutoff(t)] = append(byCutoff[p.cutoff(t)], t)
		default:
			unindexed = append(unindexed, t)
		}
	}
	return byCutoff, unindexed, nil
}

// cutoff returns the first created_at that is not read, in Unix microseconds. It is not after the beginning of a young
// partition: the old rows in there wait until the whole partition can be dropped.
func (p *pruner) cutoff(t rowset.Table) int64 {
	cutoff := p.before.UnixMicro()
	for _, q := range p.partitions {
		if q.parent == t.Table && q.young {
			cutoff = min(cutoff, q.from)
		}
	}
	return cutoff
}

// sliceGrowth enlarges the slices after one that needed the whole ledger, so that a pass reads that only a few times.
const sliceGrowth = 4

// walkSlices prunes the rows that were created before cutoff, in Unix microseconds, slice by slice and oldest first.
func (p *pruner) walkSlices(ctx context.Context, tables []rowset.Table, cutoff int64) error {
	if cutoff == rowset.Earliest { // no row can be older
		return nil
	}
	size := rowset.SliceRows
	var segments reconcile.LedgerIndex
	walk := rowset.Walk{Rest: rowset.Slice{From: rowset.Earliest, To: cutoff - 1}}
	for !walk.Done() {
		slice, rest, err := p.next(ctx, walk, tables, size)
		if err != nil {
			return err
		}
		filter := func(t rowset.Table) string { return slice.Filter(t) + " AND " + p.old(t) }
		compared, err := p.prune(ctx, reconcile.OldSlice(only(tables, filter), p.leftovers, segments))
		if err != nil {
			return err
		}
		segments = compared.index
		if compared.lookedFurther {
			size *= sliceGrowth
		}
		p.dropPassedPartitions(ctx, tables, slice)
		walk = rest
	}
	return nil
}

// dropPassedPartitions tries to drop the old partitions of the tables whose end a walk has reached with this slice.
//
// With leftovers, all drops wait for the end of the pass: a half detached partition must go first, and no leftover can
// go while slices still read it.
func (p *pruner) dropPassedPartitions(ctx context.Context, tables []rowset.Table, slice rowset.Slice) {
	if len(p.leftovers) > 0 {
		return
	}
	p.dropPartitions(ctx, func(q *partition) bool {
		inWalk := slices.ContainsFunc(tables, func(t rowset.Table) bool { return t.Table == q.parent })
		return inWalk && q.until-1 <= slice.To // the partition excludes until, and the slice includes To
	})
}

// next prepares the session for reading rows. It returns the walk's next slice, with about size rows of each table at
// most, and the rest of the walk.
func (p *pruner) next(
	ctx context.Context, walk rowset.Walk, tables []rowset.Table, size int,
) (rowset.Slice, rowset.Walk, error) {
	if err := rowset.Prepare(ctx, p.conn); err != nil {
		return rowset.Slice{}, walk, wrap("prepare the session", err)
	}
	if err := rowset.PreferIndexes(ctx, p.conn); err != nil {
		return rowset.Slice{}, walk, wrap("prepare the session", err)
	}
	return walk.Next(ctx, p.conn, tables, size)
}

// only limits a filter to some relations. The others are still searched for rows with the same ids.
func only(tables []rowset.Table, filter func(rowset.Table) string) func(rowset.Table) string {
	return func(t rowset.Table) string {
		if slices.ContainsFunc(tables, func(wanted rowset.Table) bool { return wanted.From == t.From }) {
			return filter(t)
		}
		return "false"
	}
}
