package slot

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
)

// Record stores what a relay that is about to lead, or leads, has learned: its tables, its stream, the timeline, a [Sighting], and
// the reason for a gap unless that is "". It also migrates or restores a copy of the mark. The slot must be ready.
func (s State) Record(ctx context.Context, conn *pgx.Conn, cfg Config, gap string) error {
	err := update(ctx, conn, cfg, func(_ *Publication, m *Mark) error {
		s.record(cfg, m, gap)
		return nil
	})
	if err != nil {
		return fmt.Errorf("record the state of slot %q: %w", cfg.Slot, err)
	}
	return nil
}

// Recorded returns the mark as [State.Record] would leave it, and whether that takes a write.
func (s State) Recorded(cfg Config, gap string) (m Mark, write bool) {
	m = s.Publication.Mark()
	s.record(cfg, &m, gap)
	return m, !s.Publication.inStep(m)
}

func (s State) record(cfg Config, m *Mark, gap string) {
	s.claim(cfg, m)
	b, marked := m.Slots[cfg.Slot]
	switch {
	case gap != "":
		next := s.beginAt(*s.Slot.ConfirmedFlushLSN, true)
		if outage := s.outageBy(cfg, *m); outage.Gap {
			next.GapFrom = cmp.Or(outage.From, s.At)
		}
		if next.Reason = gap; marked { // only a repair vouches for a changed publication
			next.Identity = b.Identity
			next.Identity.System = s.SystemID
		}
		s.setBegin(cfg, m, next)
	case marked:
		past := s.assessBy(cfg, *m)
		if s.Stream.Name != "" && past.SameStream {
			b.Stream, b.Identity.System = s.Stream, cmp.Or(b.Identity.System, s.SystemID)
		}
		if !past.SlotRecreated { // else its sign must stay until a gap or a repair is recorded
			s.notePosition(&b)
		}
		b.Dropped = b.Dropped && (s.Slot == nil || !s.Slot.Active) // a slot in use is wanted
		m.Slots[cfg.Slot] = b
	}
}

// RecordExamined records that a comparison has found no row which a recreated slot has skipped, so that it leaves no gap. The
// events of the intervals may be lost all the same.
func (s State) RecordExamined(ctx context.Context, conn *pgx.Conn, cfg Config, mayBeLost []Interval) error {
	_, err := s.mark(ctx, conn, cfg, func(m *Mark) {
		m.addLosses(cfg.Slot, Losses{Intervals: mayBeLost})
		if b, marked := m.Slots[cfg.Slot]; marked {
			s.notePosition(&b)
			b.Seen = s.sighting(b.LSN)
			m.Slots[cfg.Slot] = b
		}
	})
	return err
}

// notePosition renews what a promotion, or a reset of the slot's statistics, has outdated.
func (s State) notePosition(b *Begin) {
	if s.Timeline != cmp.Or(b.Promotion.Timeline, b.Timeline) {
		b.Promotion = Promotion{Timeline: s.Timeline, At: s.At}
	}
	if s.statisticsResetSince(b.Seen.At) || s.Timeline != b.Seen.Timeline {
		b.Seen = s.sighting(b.LSN)
	}
}

// statisticsResetSince ignores a reset in the future: after the clock has gone back, every check would rewrite the mark.
func (s State) statisticsResetSince(since time.Time) bool {
	if s.Slot == nil || s.Slot.CountedSince == nil {
		return false
	}
	return s.Slot.CountedSince.After(since) && s.Slot.CountedSince.Before(s.At)
}

// HadLedger reports whether [NoteLedger] was called for the slot.
func (s State) HadLedger(cfg Config) bool {
	return s.Publication != nil && slices.Contains(s.Publication.Mark().Ledgers, cfg.Slot)
}

// NoteLedger records that the slot has a ledger. For the publication's owner that goes into the comment, which outlives an
// erased state.
func NoteLedger(ctx context.Context, conn *pgx.Conn, cfg Config) error {
	return update(ctx, conn, cfg, func(_ *Publication, m *Mark) error {
		m.Ledgers = append(m.Ledgers, without([]string{cfg.Slot}, m.Ledgers)...)
		return nil
	})
}
