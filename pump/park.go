package pump

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// parking leaves out events that can never be stored. Their rows must stay in the outbox table. So a task first writes
// their ids to the slot's record, and only then does the publisher pass over them. A crash in between does no harm: the
// events come again, and at worst the record has an id too many.
type parking struct {
	task   *task[leftOut] // notes ids; nil if none runs
	commit pglogrepl.LSN  // of the last transaction that the log has events of
	named  int            // the events of that transaction that the log names
}

// leftOut are poison events that are left out for the same reason. told means that the operator has named their
// transactions with --skip-event; otherwise they are parked.
type leftOut struct {
	events     []*outbox.PoisonError
	told       bool
	withoutRow map[string]bool // the ids that are known to have no row
}

// code returns the code with which the log reports these events.
func (all leftOut) code() finding.Code {
	if all.told {
		return finding.EventLeftOut
	}
	return finding.EventsParked
}

// park begins to leave out the poison event next, and with it the other pending ones that are left out for the same
// reason: --skip-event, or --on-poison park. It starts a task that writes their ids to the slot's record; parked then
// lets the publisher pass over them. Until then, each Publish stops at next and comes here again. park reports false if
// next may not be left out, so that the relay has to halt at it.
func (l *leader) park(work context.Context, next *outbox.PoisonError) bool {
	if l.parking.task != nil {
		return true
	}
	var all leftOut
	all.events, all.told = l.publisher.Unstorable()
	if len(all.events) == 0 || all.events[0].Position != next.Position {
		return false
	}
	catalogue := l.catalogue
	xid := l.session.XID()
	l.parking.task = startTask(work, l.wake, func(ctx context.Context) (leftOut, error) {
		err := l.keep(ctx, all.events)
		all.withoutRow = l.rowless(ctx, catalogue, xid, all.events)
		return all, err
	})
	return true
}

// keep writes the ids of events that are left out to the slot's record, so that their rows stay in the table. It tries
// again every second until that succeeds, the server refuses it with a *slot.ParkError, or ctx ends. Only the first
// failure is logged.
func (p *Pump) keep(ctx context.Context, events []*outbox.PoisonError) error {
	if p.cfg.Keep == nil {
		return nil
	}
	for attempt := 1; ; attempt++ {
		err := p.noteIDs(ctx, events)
		if _, refused := errors.AsType[*slot.ParkError](err); err == nil || refused {
			return err
		}
		if attempt == 1 && ctx.Err() == nil {
			p.log.Warn("events are to be left out, and PostgreSQL does not take the note: trying again",
				"code", finding.PostgresUnreachable, "reason", slot.Explain(err))
		}
		if !sleep(ctx, time.Second) {
			return context.Cause(ctx)
		}
	}
}

// noteIDs makes one attempt to record the events' ids as parked (Config.Keep). Before that it records which of the ids
// another event in the stream has (Config.KeepReused), so that no crash leaves such an id parked without that reason.
func (p *Pump) noteIDs(ctx context.Context, events []*outbox.PoisonError) error {
	var ids, reused []string
	for _, event := range events {
		ids = append(ids, event.ID)
		if event.IDReused {
			reused = append(reused, event.ID)
		}
	}
	if len(reused) > 0 && p.cfg.KeepReused != nil {
		if err := p.cfg.KeepReused(ctx, reused); err != nil {
			return err
		}
	}
	return p.cfg.Keep(ctx, ids)
}

// rowless returns the ids of the events whose rows are no longer in their tables. It omits those that it cannot look
// up. xid is the last transaction that was read: a commit is decoded before it becomes visible, and until then an
// absent row proves nothing.
func (p *Pump) rowless(
	ctx context.Context, catalogue slot.State, xid uint32, events []*outbox.PoisonError,
) map[string]bool {
	lost := map[string]bool{}
	for table, ids := range idsByTable(events) {
		cfg, state := catalogue.Of(p.cfg.Slot, table)
		if state.Table == nil || !state.Table.Rights.Select {
			continue
		}
		err := p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			absent, err := state.Absent(ctx, conn, cfg, xid, ids)
			for _, id := range absent {
				lost[id] = true
			}
			return err
		})
		if err != nil {
			p.log.Debug("the rows of parked events could not be looked up", "err", err)
		}
	}
	return lost
}

// idsByTable groups the ids of events by their tables, and leaves out empty ones.
func idsByTable(events []*outbox.PoisonError) map[outbox.Table][]string {
	ids := map[outbox.Table][]string{}
	for _, event := range events {
		if event.ID != "" {
			ids[*event.Table] = append(ids[*event.Table], event.ID)
		}
	}
	return ids
}

// parked finishes what park began, once the task that records the poison events' ids has ended: it lets the publisher
// pass over the events, and logs them. If the ids could not be recorded, the relay halts instead, unless the operator
// has named these events with --skip-event (told).
func (l *leader) parked(now time.Time) {
	if l.parking.task == nil || !l.parking.task.ended() {
		return
	}
	all := l.parking.task.value
	err := l.parking.task.err
	l.parking.task = nil
	if err != nil && !all.told {
		if l.halt == nil {
			l.haltAt(all.events[0], err, now)
		}
		return
	}
	l.publisher.LeaveOut(all.events)
	l.logLeftOut(all)
	if refused, is := errors.AsType[*slot.ParkError](err); is {
		l.log.Error("the skipped events are not recorded as parked: status does not count them",
			"code", finding.EventLeftOut, "reason", refused, "fix", l.cfg.Slot.Command("relay verify"))
	}
}

// logLeftOut logs the events that are left out. It names the first namedEvents of each transaction, and counts the
// others. It names each event whose row is gone, because the log is all that is left of it.
func (l *leader) logLeftOut(all leftOut) {
	unnamed := 0
	for _, event := range all.events {
		switch {
		case all.withoutRow[event.ID]:
			l.logLost(event)
		case l.parking.takeLogLine(event.Position.CommitLSN):
			l.logKept(event, all)
		default:
			unnamed++
		}
	}
	if unnamed > 0 {
		l.log.Error("more events of the same transactions are left out",
			"code", all.code(), "events", unnamed, "fix", "relay repair")
	}
}

// takeLogLine reports whether the log may name one more event of a transaction, and counts it if so.
func (p *parking) takeLogLine(commit pglogrepl.LSN) bool {
	if commit != p.commit {
		p.commit = commit
		p.named = 0
	}
	if p.named == namedEvents {
		return false
	}
	p.named++
	return true
}

// logLost logs an event that is left out, and whose row is gone.
func (l *leader) logLost(event *outbox.PoisonError) {
	l.log.Error("event lost: it can never be stored as it is, and its row is no longer in the table",
		"code", finding.EventLeftOut, "event_id", event.ID, "subject", event.Subject,
		"position", outbox.FormatPosition(l.origin, event.Position), "reason", event.Reason,
		"fix", "write the event again")
}

// logKept logs one of the events that are left out, with the statement that corrects its row.
func (l *leader) logKept(event *outbox.PoisonError, all leftOut) {
	cfg, state := l.catalogue.Of(l.cfg.Slot, *event.Table)
	attrs := []any{
		"code", all.code(), "event_id", event.ID, "subject", event.Subject,
		"position", outbox.FormatPosition(l.origin, event.Position),
		"reason", event.Reason, "fix", cfg.CorrectSQL(state.Table, event),
	}
	if all.told {
		l.log.Error("event skipped as told: it will not be in the stream, and its row stays in the table", attrs...)
	} else {
		l.log.Error("event parked: it can never be stored as it is, and its row stays in the table", attrs...)
	}
}
