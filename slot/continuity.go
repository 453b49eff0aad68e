package slot

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"
)

// Continuity compares the present with the record of the slot's begin. sameMembers means that the publication has had its
// tables ever since. broken is why the slot may have passed events without storing them in s.Stream, "" if nothing has changed.
func (s State) Continuity(cfg Config) (sameMembers bool, broken string) {
	begin, marked := s.Begin(cfg)
	switch {
	case !marked:
		return false, "nothing records where the slot begins"
	case s.Unpublished(cfg):
		return false, "the publication has changed"
	case begin.Gap && !begin.Settled:
		return true, "a gap is recorded"
	case begin.Timeline != s.Timeline:
		return true, "the timeline has changed"
	case begin.Stream.Name != "" && s.Stream.Name != "" && !begin.Stream.Is(s.Stream):
		return true, "the stream has changed"
	}
	return true, ""
}

// HadLedger reports whether [NoteLedger] was called for the slot.
func (s State) HadLedger(cfg Config) bool {
	return s.Publication != nil && slices.Contains(s.Publication.Mark().Ledgers, cfg.Slot)
}

// NoteLedger records in the publication's comment that the slot has a ledger, so that its loss can be noticed.
func NoteLedger(ctx context.Context, conn *pgx.Conn, cfg Config) error {
	return remark(ctx, conn, cfg, func(comment string) (string, error) {
		m, others := editMark(comment)
		if slices.Contains(m.Ledgers, cfg.Slot) {
			return "", nil
		}
		m.Ledgers = append(m.Ledgers, cfg.Slot)
		return m.sql(cfg, others), nil
	})
}
