package workflow

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/setup/fit"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// warnUncheckedTables warns of each table whose constraint lets a poison event in, as it does once the subject has a
// new column. Delivery does not depend on the answer, so a failure to get it does not stop the set-up.
func (p Pipeline) warnUncheckedTables(ctx context.Context, messageBytes int) {
	defects := fit.NewDefects(outbox.CheckOptions{Layout: p.Slot.Layout, MessageBytes: messageBytes})
	err := p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		catalog, err := slot.Inspect(ctx, conn, p.Slot)
		if err != nil {
			return err
		}
		for _, table := range catalog.Tables {
			limitErr := p.warnOfLimit(ctx, conn, table.Name, messageBytes)
			err := errors.Join(limitErr, p.warnOfDefect(ctx, conn, &table, defects))
			if err == nil {
				continue
			}
			if conn.IsClosed() || ctx.Err() != nil { // no further table can be tested
				return err
			}
			p.Log.Info("the table's constraint is not tested", "table", table.Name, "reason", err)
		}
		return nil
	})
	if err != nil && ctx.Err() == nil {
		p.Log.Info("could not test the constraints of all tables; relay doctor tests them, too", "err", err)
	}
}

// warnOfLimit warns if the table's constraint admits a payload that NATS does not take.
func (p Pipeline) warnOfLimit(ctx context.Context, conn *pgx.Conn, table outbox.Table, messageBytes int) error {
	limit, err := fit.ReadLimit(ctx, conn, table)
	if err != nil {
		return err
	}
	if excess := limit.Excess(messageBytes); excess != "" {
		p.Log.Warn("the table admits events that are too large for NATS", "code", finding.TableUnchecked,
			"reason", table.String()+" "+excess, "fix", "relay doctor  # says how to lower the limit")
	}
	return nil
}

// warnOfDefect warns if the table's constraint is missing or outdated, or does not cover the layout.
func (p Pipeline) warnOfDefect(ctx context.Context, conn *pgx.Conn, t *slot.Table, defects fit.Defects) error {
	if !fit.NeedsConstraint(t, p.Slot.Layout) {
		return nil
	}
	defect, err := defects.Find(ctx, conn, t)
	if errors.Is(err, fit.ErrForeignCode) { // as when the function was made for another subject
		p.Log.Warn("the table may admit events that relay cannot publish", "code", finding.TableUnchecked,
			"reason", t.Name.String()+" has a constraint that is not tested, because "+err.Error(),
			"fix", "relay doctor  # says how to set the constraint")
		return nil
	}
	if err != nil || defect == "" {
		return err
	}
	p.Log.Warn("the table admits events that relay cannot publish", "code", finding.TableUnchecked,
		"reason", t.Name.String()+" "+defect, "fix", "relay doctor  # says how to set the constraint")
	return nil
}
