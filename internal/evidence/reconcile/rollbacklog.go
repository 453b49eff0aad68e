package reconcile

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/slot"
)

// refused tells a server's refusal, which may last, from a broken connection or a shutdown.
func refused(err error) bool {
	answer, is := errors.AsType[*pgconn.PgError](err)
	return is && !strings.HasPrefix(answer.Code, "57") // operator intervention
}

// LogRollbacks warns of the events among the messages read whose transactions were rolled back, unless an earlier
// comparison has done so. After an error the comparison must not be recorded: the ledger would then account for their
// sequences, and no later comparison would name them.
func (c *Comparison) LogRollbacks(ctx context.Context, log *slog.Logger) error {
	if refused(c.errForks) { // a refusal by the server may last, so it only gets a warning
		log.Warn("cannot read the timeline history, so rolled-back events may go unreported",
			"code", finding.AuditUnavailable, "reason", c.errForks, "fix", "relay verify --json")
	} else if c.errForks != nil {
		return fmt.Errorf("read the timeline history: %w", c.errForks)
	}
	var lost lostEvents
	err := c.Anomalies(ctx, func(a Anomaly, sequence uint64) {
		// The ledger accounts for a rolled-back event's sequence once the comparison that has logged it is recorded.
		// From then on the sequence needs no receipt.
		if a == RolledBack && !c.needsNoReceipt(sequence) {
			lost.add(sequence)
		}
	})
	if err != nil {
		return err
	}
	return c.logRolledBack(ctx, log, lost)
}

// LogNamed logs the named events of a history as rolled back.
func (c *Comparison) LogNamed(ctx context.Context, log *slog.Logger, h History) error {
	return c.logRolledBack(ctx, log, h.lost)
}

// logRolledBack notes a rollback for the ledger, and warns with the ids of its first events and the command that lists
// them all.
func (c *Comparison) logRolledBack(ctx context.Context, log *slog.Logger, lost lostEvents) error {
	if lost.count == 0 {
		return nil
	}
	r, ids, err := c.describeRollback(ctx, lost)
	if err != nil {
		return err
	}
	c.RolledBack = r
	log.Warn("the stream has events whose transactions a failover or a restore has rolled back",
		"code", finding.EventsRolledBack, "events", r.Events, "event_ids", ids,
		"reason", listNote(r), "fix", listCommand(r, c.Slot.Slot))
	return nil
}

// noteRollback stores in a header the rollback that this comparison has logged. The alert counts its hour from the
// stored time. So that is not the start of the comparison, which can be hours ago, and it stays if the same rollback is
// found again.
func (c *Comparison) noteRollback(ctx context.Context, h *ledger.Header) error {
	r := c.RolledBack
	if r.Events == 0 || r.SameEvents(h.RolledBack) {
		return nil
	}
	err := c.ledger.Conn.QueryRow(ctx, `SELECT clock_timestamp()`, pgx.QueryExecModeExec).Scan(&r.Found)
	if err != nil {
		return err
	}
	r.Found = r.Found.UTC()
	h.RolledBack = r
	return nil
}

// rollbackShown is how long status and the page warn of a rollback. Only the application can make up for one, so nothing else ends
// the warning.
const rollbackShown = 24 * time.Hour

// CheckRollback warns of the events that were recently found to be rolled back.
func CheckRollback(ctx context.Context, conn *pgx.Conn, cfg slot.Config, s slot.State) (finding.List, error) {
	if !s.KeepsLedger() {
		return nil, nil
	}
	h, err := ledger.Ledger{Conn: conn, Slot: cfg.Slot}.Header(ctx, false)
	return JudgeRollback(h.LastRollback(), cfg.Slot, s.At), optional(err)
}

// JudgeRollback warns of a slot's last rollback, if that was found recently.
func JudgeRollback(r ledger.Rollback, slot string, now time.Time) (l finding.List) {
	// Found is zero, and so long ago, if there has been no rollback.
	if now.Sub(r.Found) < rollbackShown {
		l.Add(finding.Warn, "audit", finding.EventsRolledBack, listCommand(r, slot),
			"a failover or a restore has rolled back %s, as found at %s (%s)",
			human.Plural(int(r.Events), "stored event", "stored events"), r.Found.Format(time.RFC3339), listNote(r))
	}
	return l
}
