package audit

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
)

// noteRestart counts a sweep that has given way, and reports if that keeps happening.
func (a *Auditor) noteRestart(ctx context.Context, conn *pgx.Conn, s *sweep, gaveWay *rowset.GaveWayError) {
	if s.done == nil { // it has run inside a turn; the pauses between the turns count a sweep in the background
		a.restarts.Spend(gaveWay.Worked)
	}
	if reason := a.restarts.Add(ctx, gaveWay); reason != "" {
		Starved(ctx, conn, a.Slot.Slot, a.Log, reason)
	}
}

// Starved reports a sweep that keeps giving way. It stores the reason with the audit's result, where status and the
// leader's next check find it until a sweep has ended, or its late events are sent.
func Starved(ctx context.Context, conn *pgx.Conn, slot string, log *slog.Logger, reason string) {
	log.Warn("the audit's sweep keeps restarting", "code", finding.AuditStale, "reason", reason,
		"fix", diagnosis.RestartsFix)
	if err := reconcile.SaveRestarts(ctx, conn, slot, reason); err != nil { // the next warning tries again
		log.Debug("the sweep's restarts are not stored", "reason", err)
	}
}
