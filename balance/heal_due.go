package balance

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
)

// due reports whether the slot must be examined: it is gone or suspect, or the journal shows that an earlier
// examination or replacement has not ended.
func (h Heal) due(ctx context.Context, s servers.Observation) (due bool, err error) {
	if h.gone(s) || h.suspect(s) {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, h.Timeout)
	defer cancel()
	err = h.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		r, err := journalSection().Load(ctx, conn, h.Slot.Slot)
		due = r.Value.Open
		if errors.Is(err, state.ErrUnavailable) {
			return nil
		}
		return err
	})
	return due, err
}

// gone reports whether the slot is missing, invalidated or stale, so that it must be replaced in any case.
func (h Heal) gone(s servers.Observation) bool {
	return s.Slot == nil || s.Slot.Lost() || s.Stale(h.Slot)
}

// suspect reports whether a slot that exists may be a new one. It is normal for a failover slot to move unread, on its
// standby.
func (h Heal) suspect(s servers.Observation) bool {
	failover := s.Slot.Failover != nil && *s.Slot.Failover
	movedUnexpectedly := s.MovedUnread(h.Slot) && !failover
	return s.Recreated(h.Slot) || movedUnexpectedly
}

// fresh reports whether the slot stands where relay created it.
func (h Heal) fresh(s servers.Observation) bool {
	begin, _ := s.Begin(h.Slot)
	return s.Slot.ConfirmedFlushLSN != nil && slot.JSONLSN(*s.Slot.ConfirmedFlushLSN) == begin.Start
}

// mustReplace reports whether it is clear without a comparison that the slot cannot stay.
func (h *healer) mustReplace() bool {
	if h.gone(h.state) {
		return true
	}
	// An open journal and a slot that stands where relay created it show a repair that was interrupted at its end. That
	// may have left the slot without the failover property, so it is replaced again.
	unfinished := h.journal.Open && h.fresh(h.state)
	newest := h.state.Newest
	sentByAnotherSlot := h.state.Replaced(h.Slot, newest.Origin, newest.Position, newest.CommittedAt)
	return unfinished || sentByAnotherSlot
}
