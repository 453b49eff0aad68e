package slot

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
)

// slotMayBeForgotten reports whether a command without --slot may be in a database that has other names. Such a command
// finds no stored set-up, so it looks for the default table, too. Whoever names a slot for a missing table, even the
// default slot, is about to add a second set-up.
func (s State) slotMayBeForgotten(cfg Config) bool {
	return cfg.SlotOmitted && !s.ownSlot() && len(s.Tables) == 0
}

// readOtherSlots returns the slots that a command without --slot may have meant: those in the record of the configured
// publication. If that is the default one and does not exist, the records of all publications count.
func (s State) readOtherSlots(ctx context.Context, conn *pgx.Conn, cfg Config) ([]string, error) {
	if s.Publication != nil || cfg.Publication != DefaultPublication {
		usable, _ := s.recordedSlots(s.Publication.record())
		return usable, nil
	}
	rows, _ := conn.Query(ctx, `SELECT coalesce(obj_description(oid, 'pg_publication'), '') FROM pg_publication`,
		pgx.QueryExecModeExec) // rows has its error
	comments, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil, err
	}
	var names []string
	for _, comment := range comments {
		record, _ := parseComment(comment)
		usable, _ := s.recordedSlots(record)
		names = append(names, usable...)
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}
