package app

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/servers"
)

// dropStep returns the line of the plan for a slot that the repair replaces although it exists and is not invalidated,
// and otherwise "". Such a slot can have the only copy of events whose rows the application has deleted. The plan does
// not tell it from a missing slot, so dropStep asks PostgreSQL. Without an answer, the line names both cases.
func (r *repair) dropStep(ctx context.Context, p balance.Plan) string {
	if !p.Slot {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	const query = `SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1 AND wal_status IS DISTINCT FROM 'lost')`
	var intact bool
	err := r.c.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, query, r.c.Slot.Slot).Scan(&intact)
	})
	const harm = "with its pending events: only those that this plan sends will arrive"
	switch {
	case err != nil:
		return fmt.Sprintf("drop slot %q, if it exists, %s", r.c.Slot.Slot, harm)
	case intact:
		return fmt.Sprintf("drop slot %q %s", r.c.Slot.Slot, harm)
	}
	return ""
}
