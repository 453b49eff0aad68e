package reconcile

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/ledger"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/state"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Baseline records the rows that tables have when relay begins to serve them. rows sees exactly those rows. A table that has
// a baseline keeps it: what a second slot does not deliver is a gap.
func Baseline(ctx context.Context, cfg servers.Config, rows *pgx.Conn, tables []outbox.Table) error {
	err := cfg.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		if err := state.Ensure(ctx, conn, cfg.Slot.Publication); err != nil {
			return err
		}
		s, err := slot.Inspect(ctx, conn, cfg.Slot)
		if err != nil {
			return err
		}
		l := ledger.Ledger{Conn: conn, Slot: cfg.Slot.Slot}
		return Update(ctx, l, cfg.Slot, s, func(h *ledger.Header) error {
			var known []string
			err := l.Read(ctx, 0, &stream.Key{0xff}, func(_ int64, c *ledger.Chunk) error { // no entries are needed
				known = append(known, c.Baseline)
				return nil
			})
			first := len(known) == 0 && len(h.Streams) == 0
			for one, s := range s.Each(cfg.Slot) {
				fresh := slices.Contains(tables, one.Table) && !slices.Contains(known, one.Table.String())
				if first = first && fresh; fresh && err == nil {
					err = writeBaseline(ctx, l, rows, TableOf(one, s))
				}
			}
			if first {
				h.Since, h.Inherited = s.ServedSince(cfg.Slot), false
			}
			return err
		})
	})
	return optional(err)
}

func writeBaseline(ctx context.Context, l ledger.Ledger, rows *pgx.Conn, t Table) error {
	var chunk ledger.Chunk
	err := t.Scan(ctx, rows, "true", func(r Row) (err error) {
		if chunk.Add(ledger.Entry{Key: r.Key, Kind: ledger.Earlier, Committed: r.Created}); chunk.Len() == ledger.ChunkEntries {
			chunk, err = ledger.Chunk{}, l.Append(ctx, chunk)
		}
		return err
	})
	if err != nil {
		return err
	}
	chunk.Baseline = t.Table.String()
	return l.Append(ctx, chunk)
}
