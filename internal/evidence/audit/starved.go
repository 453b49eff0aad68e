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

// notePause counts the pause before a turn as time that a restarting sweep has taken. No check ends while a migration
// has its lock, so the wait for a migration is left out.
func (a *Auditor) notePause() {
	a.restarts.Spend(a.tick())
	if a.sweep != nil {
		a.sweep.counted += a.tick()
	}
}

// noteRestart counts a sweep that has given way, and reports if that keeps happening. The sweep's work counts as far as
// no pause has covered it: a turn waits behind the statement that waits for the sweep, so short pauses cover little.
func (a *Auditor) noteRestart(ctx context.Context, conn *pgx.Conn, s *sweep, gaveWay *rowset.GaveWayError) {
	a.restarts.Spend(max(0, gaveWay.Worked-s.counted))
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
