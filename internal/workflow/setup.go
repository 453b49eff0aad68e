package workflow

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Steps are the steps that Setup has completed; the others are nil.
type Steps struct {
	Tables []Table
	Stream *Stream
	Slot   *slot.Created
}

// Setup creates what is missing of tables, stream, publication and slot. It is idempotent.
func (p Pipeline) Setup(ctx context.Context) (done Steps, err error) {
	limit, err := p.MaxPayload(ctx)
	if err != nil {
		return done, err
	}
	if err := p.checkTables(ctx); err != nil {
		return done, err
	}
	for _, name := range p.Slot.Tables {
		if name.Schema == "" { // a pattern stands for the tables that exist
			continue
		}
		check := outbox.CheckOptions{Layout: p.Slot.Layout, MessageBytes: limit}
		table, err := p.CreateTable(ctx, name, outbox.DDLOptions{Check: check, InlineCheck: p.InlineCheck})
		if err != nil {
			return done, err
		}
		done.Tables = append(done.Tables, table)
	}
	s, err := p.EnsureStream(ctx, stream.Options{Name: p.Stream, SubjectTemplate: p.Subject.String(), MaxBytes: p.MaxBytes})
	if err != nil {
		return done, err
	}
	done.Stream = &s
	if err := p.judgeStream(s.State).Err(); err != nil {
		return done, err
	}
	if lost, err := p.checkLost(ctx, s); lost || err != nil {
		return done, err
	}
	made, err := p.createSlot(ctx, 0)
	if err != nil {
		return done, err
	}
	done.Slot = &made
	return done, p.remember(ctx, made, true)
}

// checkLost reports whether the slot is gone and has served the table before, which is an error unless Run repairs it.
// Supervisors run setup at each start, and a new slot would leave out the events since the old one.
func (p Pipeline) checkLost(ctx context.Context, s Stream) (bool, error) {
	var state slot.State
	err := p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		state, err = slot.Inspect(ctx, conn, p.Slot)
		return err
	})
	servers.Observe(&state, p.Slot, s.State, s.Newest)
	switch {
	case err != nil || !state.Served(p.Slot):
		return false, err
	case p.RepairLostSlot && !state.InRecovery && (state.Slot == nil || state.Slot.Lost() || state.Stale(p.Slot)):
		p.Log.Info("the slot is lost, and left to the relay's repair", "slot", p.Slot.Slot)
		return true, nil
	case state.Slot != nil:
		return false, nil
	}
	return true, &finding.Error{
		Code: finding.SlotMissing, Fix: "relay repair",
		Err: fmt.Errorf("slot %q is gone: a new one would not deliver the events since then", p.Slot.Slot),
	}
}
