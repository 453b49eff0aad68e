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

// mostNamed bounds the ids in a line of the log.
const mostNamed = 100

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
	var sequences []uint64
	var events uint64
	err := c.Anomalies(ctx, func(a Anomaly, sequence uint64) {
		// The ledger accounts for a rolled-back event's sequence once the comparison that has logged it is recorded.
		// From then on the sequence needs no receipt.
		newlyRolledBack := a == RolledBack && !c.needsNoReceipt(sequence)
		if !newlyRolledBack {
			return
		}
		events++
		if events <= mostNamed {
			sequences = append(sequences, sequence)
		}
	})
	if err != nil {
		return err
	}
	return c.logRolledBack(ctx, log, events, sequences)
}

// LogNamed logs the named events of a history as rolled back.
func (c *Comparison) LogNamed(ctx context.Context, log *slog.Logger, h History) error {
	return c.logRolledBack(ctx, log, h.Named, h.sequences)
}

// logRolledBack notes the number of rolled-back events for the ledger, and warns with the ids of the messages at some
// of their sequences, as far as those can still be read.
func (c *Comparison) logRolledBack(ctx context.Context, log *slog.Logger, events uint64, sequences []uint64) error {
	var ids []string
	for _, sequence := range sequences {
		m, err := c.Reader().At(ctx, sequence)
		if goneOrDenied(err) {
			continue
		}
		if err != nil {
			return fmt.Errorf("read a rolled-back event: %w", err)
		}
		ids = append(ids, m.EventID)
	}
	c.RolledBack = events
	if events > 0 {
		log.Warn("the stream has events whose transactions a failover or a restore has rolled back",
			"code", finding.EventsRolledBack, "events", events, "event_ids", ids, "fix", "relay verify --json")
	}
	return nil
}

// rollbackShown is how long status warns of a rollback. Only the application can make up for one, so nothing else ends
// the warning.
const rollbackShown = 24 * time.Hour

// CheckRollback warns of the events that were recently found to be rolled back.
func CheckRollback(ctx context.Context, conn *pgx.Conn, cfg slot.Config, s slot.State) (l finding.List, err error) {
	if !s.KeepsLedger() {
		return nil, nil
	}
	h, err := ledger.Ledger{Conn: conn, Slot: cfg.Slot}.Header(ctx, false)
	// Found is zero, and so long ago, if there has been no rollback.
	if r := h.RolledBack; s.At.Sub(r.Found) < rollbackShown {
		l.Add(finding.Warn, "audit", finding.EventsRolledBack, "relay verify --json",
			"a failover or a restore has rolled back %s, as found at %s",
			human.Plural(int(r.Events), "stored event", "stored events"), r.Found.Format(time.RFC3339))
	}
	return l, optional(err)
}
