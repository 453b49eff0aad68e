package slot

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
)

// Begin returns the begin of the slot, and false if it is not recorded.
func (s State) Begin(cfg Config) (Begin, bool) {
	b, recorded := s.Publication.record().Slots[cfg.Slot]
	return b.clone(), recorded
}

// beginAt returns the begin of a slot at an LSN, with the present time, timeline, stream and catalog rows.
func (s State) beginAt(lsn pglogrepl.LSN, gap bool) Begin {
	return Begin{
		LSN: JSONLSN(lsn), Timeline: s.Timeline, At: s.At, Stream: s.Stream, Gap: gap, Identity: s.identity(), Seen: s.sighting(JSONLSN(lsn)),
	}
}

// sighting returns the slot's position, which is at least its begin.
func (s State) sighting(begin JSONLSN) Sighting {
	confirmed, _ := s.confirmed()
	return Sighting{Timeline: s.Timeline, LSN: max(begin, confirmed), At: s.At}
}

// setBegin records the begin of the slot, and that it serves the tables of cfg.
func (s State) setBegin(cfg Config, m *Mark, b Begin) {
	s.recordTables(cfg, m)
	for cfg := range s.Each(cfg) {
		m.serveSince(cfg.Table.String(), b.At)
	}
	// Only the creation of a slot sets Start. Any other begin keeps the recorded one, unless that is another cluster's
	// LSN.
	if old := m.Slots[cfg.Slot]; old.Identity.System == b.Identity.System && b.Start == 0 {
		b.Start = old.Start
		b.StartPublication = old.StartPublication
	}
	m.Slots[cfg.Slot] = s.withMembers(b)
}

// Record stores what a relay that is about to lead, or leads, has learned: its tables, its stream, the timeline, a
// [Sighting], and the reason for a gap unless that is "". It also migrates or restores a copy of the record. The slot
// must be ready.
func (s State) Record(ctx context.Context, conn *pgx.Conn, cfg Config, gap string) error {
	err := updateRecord(ctx, conn, cfg, func(_ *Publication, m *Mark) error {
		s.learn(cfg, m, gap)
		return nil
	})
	if err != nil {
		return fmt.Errorf("record the state of slot %q: %w", cfg.Slot, err)
	}
	return nil
}

// Recorded returns the record as [State.Record] would leave it, and whether that takes a write.
func (s State) Recorded(cfg Config, gap string) (m Mark, write bool) {
	m = s.Publication.Mark()
	s.learn(cfg, &m, gap)
	return m, !s.Publication.inStep(m)
}

// learn makes in m the change that [State.Record] stores. It adds the tables of cfg. If gap gives a reason, the slot
// gets a new begin at its present position, with an open gap. Otherwise learn updates the recorded begin, if there is
// one: its stream, the slot's last known position, and Dropped.
func (s State) learn(cfg Config, m *Mark, gap string) {
	s.recordTables(cfg, m)
	if gap != "" {
		s.setBegin(cfg, m, s.beginAfterGap(cfg, *m, gap))
	} else if _, recorded := m.Slots[cfg.Slot]; recorded {
		m.Slots[cfg.Slot] = s.updatedBegin(cfg, *m)
	}
}

// beginAfterGap returns a begin at the slot's present position, with an open gap for a reason. m is the record so far.
func (s State) beginAfterGap(cfg Config, m Mark, reason string) Begin {
	b := s.beginAt(*s.Slot.ConfirmedFlushLSN, true)
	// If the gap includes a time without a slot, the new begin records when that time started, because nothing will
	// show it afterwards.
	if outage := s.outageBy(cfg, m); outage.Gap {
		b.GapFrom = cmp.Or(outage.From, s.At)
	}
	b.Reason = reason
	if old, recorded := m.Slots[cfg.Slot]; recorded { // only a repair vouches for a changed publication
		b.Identity = old.Identity
		b.Identity.System = s.SystemID
	}
	return b
}

// updatedBegin returns the slot's begin in the record m, with the stream, the position and Dropped as s shows them. It
// leaves a field as it is where the update would erase the sign of a gap.
func (s State) updatedBegin(cfg Config, m Mark) Begin {
	b := m.Slots[cfg.Slot]
	past := s.pastBy(cfg, m)
	if s.Stream.Name != "" && past.assess().sameStream {
		b.Stream = s.Stream
		b.Identity.System = cmp.Or(b.Identity.System, s.SystemID)
	}
	// A recreated slot shows by being past the recorded position, so that must stay until a gap or a repair is
	// recorded.
	if !past.recreated() {
		s.renewPosition(&b)
	}
	if s.Slot != nil && s.Slot.Active { // a slot in use no longer counts as dropped
		b.Dropped = false
	}
	return b
}

// RecordExamined records that a comparison has found no row which a recreated slot has skipped. It records the slot's
// present position, so that the slot no longer looks recreated, and leaves no gap. mayBeLost has the times without a
// slot whose rows may have been deleted, and is added to the slot's losses.
func (s State) RecordExamined(ctx context.Context, conn *pgx.Conn, cfg Config, mayBeLost []Interval) error {
	_, err := s.changeRecord(ctx, conn, cfg, func(m *Mark) {
		m.addLosses(cfg.Slot, Losses{Intervals: mayBeLost})
		if b, recorded := m.Slots[cfg.Slot]; recorded {
			s.renewPosition(&b)
			b.Seen = s.sighting(b.LSN)
			m.Slots[cfg.Slot] = b
		}
	})
	return err
}

// renewPosition renews what a promotion, or a reset of the slot's statistics, has outdated.
func (s State) renewPosition(b *Begin) {
	if s.Timeline != cmp.Or(b.Promotion.Timeline, b.Timeline) {
		b.Promotion = Promotion{Timeline: s.Timeline, At: s.At}
	}
	if s.statisticsResetSince(b.Seen.At) || s.Timeline != b.Seen.Timeline {
		b.Seen = s.sighting(b.LSN)
	}
}

// statisticsResetSince ignores a reset in the future: after the clock has gone back, every check would rewrite the
// record.
func (s State) statisticsResetSince(since time.Time) bool {
	if s.Slot == nil || s.Slot.CountedSince == nil {
		return false
	}
	return s.Slot.CountedSince.After(since) && s.Slot.CountedSince.Before(s.At)
}
