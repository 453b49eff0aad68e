package reconcile

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/relay/relay/internal/extsort"
	"github.com/relay/relay/internal/ledger"
)

// Tally counts the verdicts of a comparison.
type Tally struct {
	Counts [Kinds]uint64 // of the rows that are settled or not parked
	Parked uint64        // the others
	// Resolved are the parked ids whose rows are settled. Lost are those that have neither a row nor a receipt.
	Resolved, Lost []string
}

// Add counts a verdict.
func (t *Tally) Add(v Verdict) {
	if v.Parked && !v.Kind.Settled() {
		t.Parked++
	} else {
		t.Counts[v.Kind]++
	}
}

// Record counts the verdicts. If the comparison is complete and has learned something, or the ledger is bloated, it also
// replaces the chunks that it began with by one entry for each row.
func (c *Comparison) Record(ctx context.Context) (tally Tally, err error) {
	entries := extsort.New(func(a, b proof) int {
		return cmp.Or(cmp.Compare(a.stream, b.stream), cmp.Compare(a.Sequence, b.Sequence))
	}, c.Background)
	defer entries.Close()
	news, lost, open := false, maps.Clone(c.parked), map[string]bool{}
	err = c.each(ctx, func(v Verdict, proofs []proof) {
		tally.Add(v)
		if id, parked := c.parked[v.Key]; parked {
			delete(lost, v.Key)
			open[id] = open[id] || !v.Kind.Settled()
		}
		news = c.keep(v, proofs, entries) || news
	}, func(proofs []proof) {
		for _, p := range proofs {
			if p.Kind == ledger.Receipt || p.Kind == ledger.Accepted {
				delete(lost, p.Key)
			}
			// The row may have moved during the scan, or be waiting for a synchronous standby.
			if p.replaced && !p.Orphan {
				p.Orphan = true
				entries.Add(p)
			}
		}
	})
	if err != nil || !c.Complete() {
		return tally, err
	}
	if c.State.Publication != nil {
		known := c.State.Publication.Mark().Parked // the rows of later ones may not have been read
		gone := slices.Sorted(maps.Values(lost))
		for _, id := range known {
			if _, is := slices.BinarySearch(gone, id); is {
				tally.Lost = append(tally.Lost, id)
			} else if !open[id] {
				tally.Resolved = append(tally.Resolved, id)
			}
		}
	}
	if err := optional(c.rewrite(ctx, entries, news, tally)); err != nil {
		return tally, fmt.Errorf("record the comparison: %w", err)
	}
	return tally, nil
}

// keep adds the entries that reproduce a verdict, and reports whether the ledger lacks one.
func (c *Comparison) keep(v Verdict, proofs []proof, entries *extsort.Sorter[proof]) (news bool) {
	entry := v.by
	entry.Key, entry.Orphan, entry.Kind = v.Key, false, [Kinds]ledger.Kind{
		Stored: ledger.Receipt, Expired: ledger.Receipt, Removed: ledger.Removed, Accepted: ledger.Accepted,
		Presumed: ledger.Presumed, Unknown: ledger.Unknown, Reused: ledger.Reused, Earlier: ledger.Earlier,
	}[v.Kind]
	// The new chunks account for the holes, at which this event may have been stored.
	if v.Kind == Pending && c.mayHaveExpired(nil) {
		entry = proof{Entry: ledger.Entry{Key: v.Key, Kind: ledger.Unknown}}
	}
	if v.Kind == Accepted || v.Kind == Presumed || v.Kind == Earlier {
		entry.Committed = v.Created
	}
	news = entry.Kind != 0
	for _, p := range proofs {
		switch {
		case p.from != fromLedger:
		case p.Kind == entry.Kind && p.Sequence == entry.Sequence && (p.Kind != ledger.Receipt || p.stream == entry.stream):
			news, entry.Content, entry.Stamp = false, cmp.Or(p.Content, entry.Content), cmp.Or(p.Stamp, entry.Stamp)
		case v.Kind == Pending, p.Kind == ledger.Accepted, v.Kind == Reused && (p.Kind == ledger.Receipt || p.Kind == ledger.Removed):
			entries.Add(p)
		}
	}
	if entry.Kind != 0 {
		entries.Add(entry)
	}
	return news
}

func (c *Comparison) rewrite(ctx context.Context, entries *extsort.Sorter[proof], news bool, tally Tally) error {
	if c.NoLedger != nil {
		return nil
	}
	size, err := c.ledger.Size(ctx, c.streamID())
	if err != nil {
		return err
	}
	baselines := slices.Clone(c.baselines)
	for _, t := range c.Tables {
		if !t.baseline && c.Late && tally.Counts[Pending] > 0 {
			return nil // pre-existing rows may be among these
		}
		news, baselines = news || !t.baseline, append(baselines, t.Table.String())
	}
	all := ledger.Chunk{Stream: c.streamID(), Range: ledger.Range{First: 1, Last: c.before.LastSeq}}
	return Update(ctx, c.ledger, c.Slot, c.State, func(h *ledger.Header) error {
		h.Observe(c.Observed)
		if h.Inherited = false; h.UnrecordedThrough <= all.Last {
			h.UnrecordedThrough = 0
		}
		switch {
		case news || size.Bloated(int64(c.Rows())):
			slices.Sort(baselines)
			return c.replaceChunks(ctx, entries, all, slices.Compact(baselines))
		case !c.accounted.Lacks(all.Range).Empty():
			return c.ledger.Append(ctx, all)
		}
		return nil
	})
}

func (c *Comparison) replaceChunks(ctx context.Context, entries *extsort.Sorter[proof], all ledger.Chunk, baselines []string) error {
	if err := c.ledger.Delete(ctx, c.chunks); err != nil {
		return err
	}
	sorted := entries.Sorted()
	for p := sorted.Peek(); p != nil; {
		chunk := ledger.Chunk{Stream: p.stream}
		for ; p != nil && p.stream == chunk.Stream && chunk.Len() < ledger.ChunkEntries; p = sorted.Peek() {
			if p.stream == all.Stream && p.Sequence > 0 && p.Sequence <= all.Last {
				chunk.Range = chunk.With(p.Sequence)
			}
			chunk.Add(sorted.Pop().Entry)
		}
		if err := c.ledger.Append(ctx, chunk); err != nil {
			return err
		}
	}
	claims := []ledger.Chunk{all}
	for _, table := range baselines {
		claims = append(claims, ledger.Chunk{Baseline: table})
	}
	return cmp.Or(sorted.Err(), c.ledger.Append(ctx, claims...))
}

// Accept records that the operator gives up the events of rows.
func (c *Comparison) Accept(ctx context.Context, rows *extsort.Sorter[Row]) error {
	return Update(ctx, c.ledger, c.Slot, c.State, func(*ledger.Header) error {
		return rows.Batches(ledger.ChunkEntries, func(batch []Row) error {
			var chunk ledger.Chunk
			for _, r := range batch {
				chunk.Add(ledger.Entry{Key: r.Key, Kind: ledger.Accepted, Committed: r.Created})
			}
			return c.ledger.Append(ctx, chunk)
		})
	})
}
