package workflow

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

const (
	progressFrom  = 100_000 // rows; fewer take no time worth a line
	progressEvery = 5 * time.Second
)

// listEarlier records in the ledger the rows that tables have before relay serves them (the baseline), which it reads
// on the connection rows. That takes long for a large table, so there is no deadline: it fails only if its progress
// stalls.
func (p Pipeline) listEarlier(ctx context.Context, rows *pgx.Conn, tables []outbox.Table) error {
	const patience = slot.DefaultCreateTimeout
	watched, cancel := context.WithCancel(ctx)
	defer cancel()
	stall := time.AfterFunc(patience, cancel)
	defer stall.Stop()
	tell := p.tellRows("ledger")
	err := reconcile.Baseline(watched, p.Config, rows, tables, func(table outbox.Table, done int64) {
		stall.Reset(patience)
		tell(table, done)
	})
	if err != nil && watched.Err() != nil && ctx.Err() == nil {
		return fmt.Errorf("list the existing rows: no progress for %s: %w", human.Span(patience), context.DeadlineExceeded)
	}
	return err
}

// tellRows returns a function that logs how far a step of the set-up on a large table has come.
func (p Pipeline) tellRows(step string) func(outbox.Table, int64) {
	var told time.Time
	return func(table outbox.Table, rows int64) {
		if rows >= progressFrom && time.Since(told) >= progressEvery {
			told = time.Now()
			p.Log.Info("reading the existing rows", "step", step, "table", table.String(), "rows", rows)
		}
	}
}
