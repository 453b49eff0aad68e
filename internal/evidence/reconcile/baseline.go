package reconcile

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// Baseline lists in the ledger the rows that tables have when relay begins to serve them, so that they do not count as
// missing. rows is a connection that sees exactly those rows. A table that has a baseline keeps it: what a second slot
// does not deliver is a gap. After each chunk, progress gets the number of a table's rows so far.
func Baseline(
	ctx context.Context, cfg servers.Config, rows *pgx.Conn, tables []outbox.Table, progress func(outbox.Table, int64),
) error {
	err := cfg.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		if err := state.Ensure(ctx, conn, cfg.Slot.Publication); err != nil {
			return err
		}
		s, err := slot.Inspect(ctx, conn, cfg.Slot)
		if err != nil {
			return err
		}
		return writeBaselines(ctx, ledger.Ledger{Conn: conn, Slot: cfg.Slot.Slot}, cfg.Slot, s, rows, tables, progress)
	})
	return optional(err)
}

// writeBaselines lists the rows of those tables that have no baseline yet, and then marks these as complete.
func writeBaselines(
	ctx context.Context, l ledger.Ledger, cfg slot.Config, s slot.State,
	rows *pgx.Conn, tables []outbox.Table, progress func(outbox.Table, int64),
) error {
	withBaseline, ledgerUsed, err := l.Baselines(ctx)
	if err != nil {
		return err
	}
	// Each of these chunks says that a table's baseline is complete. They are written after the entries, so a baseline
	// that is interrupted does not count.
	var completions []ledger.Chunk
	listsAllTables := true
	for one, ofTable := range s.Each(cfg) {
		fresh := slices.Contains(tables, one.Table) && !slices.Contains(withBaseline, one.Table.String())
		if !fresh {
			listsAllTables = false
			continue
		}
		if err := writeEntries(ctx, l, rows, rowset.TableOf(one, ofTable), progress); err != nil {
			return err
		}
		completions = append(completions, ledger.Chunk{Baseline: one.Table.String()})
	}
	return Update(ctx, l, cfg, s, func(h *ledger.Header) error {
		ledgerBeginsWithSlot := !ledgerUsed && listsAllTables && len(h.Streams) == 0
		if ledgerBeginsWithSlot {
			h.Since = s.ServedSince(cfg)
			h.Inherited = false
		}
		return l.Append(ctx, completions...)
	})
}

// writeEntries lists every row of a table in the ledger as pre-existing.
func writeEntries(
	ctx context.Context, l ledger.Ledger, rows *pgx.Conn, t rowset.Table, progress func(outbox.Table, int64),
) error {
	var chunk ledger.Chunk
	var written int64
	err := t.Scan(ctx, rows, "true", func(r rowset.Row) error {
		chunk.Add(ledger.Entry{Key: r.Key, Kind: ledger.Earlier, Committed: r.Created}, r.Created)
		if chunk.Len() < ledger.ChunkEntries {
			return nil
		}
		err := l.Write(ctx, chunk)
		chunk = ledger.Chunk{}
		written += ledger.ChunkEntries
		progress(t.Table, written)
		return err
	})
	if err != nil || chunk.Len() == 0 {
		return err
	}
	return l.Write(ctx, chunk)
}
