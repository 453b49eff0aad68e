package pump

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
)

// statisticsLag outlasts the 500 ms for which PostgreSQL 14 serves its last statistics file.
const statisticsLag = 600 * time.Millisecond

// inspectAfterLag inspects for a standby. A slot that has moved although its statistics show no decoding can count as
// recreated. But the statistics of PostgreSQL 14 lag, and a session may have read the slot a moment ago. So if such a
// slot is free, inspectAfterLag waits, and looks again.
func (p *Pump) inspectAfterLag(ctx context.Context) (slot.State, error) {
	state, err := p.look(ctx)
	statisticsMayLag := err == nil && state.ServerVersion < 150000
	doubtful := statisticsMayLag && state.MovedUnread(p.cfg.Slot) && !state.Slot.Active
	if !doubtful {
		return state, err
	}
	if !sleep(ctx, statisticsLag) {
		return slot.State{}, ctx.Err()
	}
	return p.look(ctx)
}

// noteGap updates the slot's record with the present stream, so that the next relay recognises another one, and with a
// gap, if there is one: a reason why events may be in the table only. The gap is one that this process knows already
// (p.gap), or one that state and the last probe of the stream show; publishing would destroy that evidence. noteGap
// logs a gap. If it cannot write it, the gap stays in p.gap and the status, for the next attempt.
func (p *Pump) noteGap(ctx context.Context, state slot.State) {
	if state.Publication == nil || state.Slot == nil || state.Slot.ConfirmedFlushLSN == nil {
		return
	}
	seen := p.observe(state)
	gap := cmp.Or(p.gap, seen.NewGap(p.cfg.Slot))
	if gap != "" && seen.Outage(p.cfg.Slot).Unread { // no message tells when the outage began
		seen.Newest.CommittedAt = p.lastCommit(ctx, seen.Stream)
	}
	err := p.record(ctx, seen, gap)
	if gap == "" { // there is no gap, so a failure to write the record loses no evidence of one
		return
	}
	if err != nil {
		p.rememberGap(gap, state, seen)
	} else {
		p.forgetGap()
	}
	p.logGap(gap, state, err == nil)
}

// rememberGap keeps a gap that could not be recorded in p.gap and the status.
func (p *Pump) rememberGap(gap string, state slot.State, seen servers.Observation) {
	begin, _ := state.Begin(p.cfg.Slot)
	p.gap = gap
	p.oldBegin = begin.LSN
	statement := seen.RenewSQL(p.cfg.Slot) //nolint:staticcheck // for Status.GapSQL
	p.note(func(s *Status) {
		s.UnrecordedGap = gap
		s.GapSQL = statement
	})
}

// forgetGap removes a gap that is now recorded from p.gap and the status.
func (p *Pump) forgetGap() {
	p.gap = ""
	p.note(func(s *Status) {
		s.UnrecordedGap = ""
		s.GapSQL = ""
	})
}

// logGap logs a gap with its fix, which begins with a grant if relay's role may not write the slot's record.
func (p *Pump) logGap(gap string, state slot.State, recorded bool) {
	fix := p.cfg.Slot.Command("relay repair")
	if !state.Publication.MayRecord() {
		fix = state.GrantAdvice(p.cfg.Slot) + "\n" + fix
	}
	p.log.Error("events may be in the table only", "code", finding.SlotGap, "reason", gap, "slot", p.cfg.Slot.Slot,
		"slot_begins_at", state.Slot.ConfirmedFlushLSN, "recorded", recorded, "fix", fix)
}

// lastCommit returns the commit time of the last event that has a receipt for the stream. It returns zero if that is
// not known, or cannot be read in time. That is safe: the interval in which events may be lost then only begins
// earlier.
func (p *Pump) lastCommit(ctx context.Context, of slot.Stream) (at time.Time) {
	if p.cfg.LastCommit == nil {
		return at
	}
	ctx, cancel := context.WithTimeout(ctx, p.cfg.SessionTimeout/3)
	defer cancel()
	err := p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		at, err = p.cfg.LastCommit(ctx, conn, of)
		return err
	})
	if err != nil {
		p.log.Debug("the last receipt could not be read", "err", err)
	}
	return at
}

// record brings the slot's record up to date, if it has changed or there is a gap. gap is the reason for a new one,
// empty if there is none. record is safe for concurrent use.
func (p *Pump) record(ctx context.Context, seen servers.Observation, gap string) (err error) {
	if seen.Publication == nil {
		return nil
	}
	if _, changed := seen.Recorded(p.cfg.Slot, gap); !changed && gap == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, p.cfg.SessionTimeout/3)
	defer cancel()
	if p.cfg.Record != nil {
		err = p.cfg.Record(ctx, seen.State, gap)
	} else {
		err = p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			return seen.Record(ctx, conn, p.cfg.Slot, gap)
		})
	}
	if err != nil {
		p.log.Debug("the slot's state could not be recorded", "err", err)
	}
	return err
}
