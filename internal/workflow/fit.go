package workflow

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup/fit"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/retention"
	"github.com/relay/relay/slot"
)

// checkTables refuses a standby, and a first set-up with the wrong columns, before anything is created. It logs what
// else doctor would say about the rows. Supervisors repeat setup at each start, so it leaves an established one alone.
func (p Pipeline) checkTables(ctx context.Context) error {
	return p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		state, err := slot.Inspect(ctx, conn, p.Slot)
		if err != nil {
			return servers.Explain("cannot inspect the tables on "+p.Where(), err)
		}
		if state.InRecovery { // its slot would seem to be lost
			return state.JudgeServer().Err()
		}
		seen := servers.WithoutStream(state)
		established := state.Slot != nil && !seen.Fresh(p.Slot)
		if established && !p.ChangeSetup {
			return nil
		}
		report := fit.Examine(ctx, conn, p.Slot, seen)
		all := append(report.Amend(state.JudgeOutbox(p.Slot)), report.Findings...)
		aboutColumns := slices.DeleteFunc(all, func(f finding.Finding) bool { return f.About != "columns" })
		if err := aboutColumns.Err(); err != nil {
			return fmt.Errorf("%w: %w", err, outbox.ErrNotOutbox)
		}
		for _, f := range report.Findings.From(finding.Warn) {
			if report.Proposes(f) { // that line is for a table without a slot
				f.Fix = "relay doctor"
			}
			p.Log.Warn("check the table before relay runs", "code", f.Code, "reason", f.Text, "fix", f.Fix)
		}
		return nil
	})
}

// adviseAge adds the flag or the statement that helps to retention.ErrNoCreatedAt. Other errors pass.
func (p Pipeline) adviseAge(ctx context.Context, conn *pgx.Conn, failed error) error {
	if !errors.Is(failed, retention.ErrNoCreatedAt) {
		return failed
	}
	state, err := slot.Inspect(ctx, conn, p.Slot)
	if err != nil {
		return errors.Join(failed, err)
	}
	return &finding.Error{Err: failed, Fix: fit.Examine(ctx, conn, p.Slot, servers.WithoutStream(state)).AgeFix}
}
