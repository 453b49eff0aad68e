package slot

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/quote"
)

// failed returns the error of a step: err, with what before it. If ctx has ended, it ignores both, and returns
// ErrSlotTimeout with the transactions that the slot has waited for.
func (c *creation) failed(ctx context.Context, what string, err error) error {
	if ctx.Err() == nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	text := fmt.Sprintf("slot %q was not ready after %s: it waits for all running write transactions, in any database",
		c.cfg.Slot, time.Since(c.started).Round(100*time.Millisecond))
	const named = 3
	var waiting []string
	for _, t := range c.waiting[:min(len(c.waiting), named)] {
		waiting = append(waiting, t.String())
	}
	if more := len(c.waiting) - named; more > 0 {
		waiting = append(waiting, fmt.Sprintf("and %d more", more))
	}
	if len(waiting) > 0 {
		text += ": " + strings.Join(waiting, ", ")
	}
	err = errors.Join(ErrSlotTimeout, context.Cause(ctx))
	return &finding.Error{Code: finding.SlotUnfinished, Err: err, Text: text, Fix: c.timeoutFix()}
}

// timeoutFix returns what an operator can do about the oldest of the transactions that the slot has waited for.
func (c *creation) timeoutFix() string {
	if len(c.waiting) == 0 {
		return "run this again, with more time"
	}
	oldest := c.waiting[0]
	if oldest.PID == 0 { // a prepared transaction has no session
		return fmt.Sprintf("finish the prepared transaction in its database, as the role that prepared it, "+
			"and only as its coordinator has decided, or its parts in other databases can end differently; "+
			"then run this again:\nCOMMIT PREPARED %[1]s;\nor\nROLLBACK PREPARED %[1]s;", quote.SQL(oldest.Prepared))
	}
	return fmt.Sprintf("end the oldest transaction (SELECT pg_terminate_backend(%d), "+
		"as its role or with pg_signal_backend) or wait for its end, then run this again", oldest.PID)
}

// leftover returns the error of a call that failed and could not remove what it had created. fix removes it.
func leftover(cause error, left, fix string) error {
	return &finding.Error{Err: cause, Text: cause.Error() + "; left behind: " + left, Fix: fix}
}

// undo cleans up after a creation that has failed with cause. If this call has made the publication, undo drops it,
// unless the slot exists and so needs it. It returns cause, extended by whatever is left on the server.
func (c *creation) undo(ctx context.Context, made bool, cause error) error {
	if !made {
		return cause
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	name := pgx.Identifier{c.cfg.Publication}.Sanitize()
	conn, err := pgx.ConnectConfig(ctx, c.cc)
	if err != nil {
		return leftover(cause, "publication "+name, "DROP PUBLICATION "+name+";")
	}
	defer closeConn(ctx, conn)
	var slots int
	err = conn.QueryRow(ctx, `SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1::name`,
		pgx.QueryExecModeExec, c.cfg.Slot).Scan(&slots)
	if err == nil && slots > 0 {
		return leftover(cause, fmt.Sprintf("publication %s and slot %q", name, c.cfg.Slot), c.cfg.Command("relay slot create"))
	}
	if err == nil {
		_, err = conn.Exec(ctx, "DROP PUBLICATION IF EXISTS "+name)
	}
	if err != nil {
		return leftover(cause, "publication "+name, "DROP PUBLICATION "+name+";")
	}
	return cause
}

// closeConn closes a connection, within a second.
func closeConn(ctx context.Context, conn interface{ Close(context.Context) error }) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if err := conn.Close(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return // the server is gone: nothing to give back
	}
}
