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

// checkTables is the step of Setup that checks the tables before anything is created. It refuses a server in recovery
// and tables whose columns do not fit the layout, and logs renamed tables and doctor's other warnings about the rows.
// Supervisors repeat setup at each start, so it skips the columns and rows of an established slot's tables, unless the
// set-up is to change.
func (p Pipeline) checkTables(ctx context.Context) error {
	return p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		state, err := slot.Inspect(ctx, conn, p.Slot)
		if err != nil {
			return servers.Explain("cannot inspect the tables on "+p.Where(), err)
		}
		if state.InRecovery { // its slot would seem to be lost
			return state.JudgeServer().Err()
		}
		if err := p.checkRenames(state); err != nil {
			return err
		}
		seen := servers.WithoutStream(state)
		established := state.Slot != nil && !seen.Fresh(p.Slot)
		if established && !p.ChangeSetup {
			return nil
		}
		if fix := seen.ForgottenSlot(p.Slot); fix != "" {
			p.Log.Warn("this database is set up with another slot, and setup is about to add a second set-up",
				"code", finding.SlotMissing, "slot", p.Slot.Slot, "fix", fix)
		}
		report := fit.Examine(ctx, conn, p.Slot, seen)
		all := append(report.Amend(state.JudgeOutbox(p.Slot)), report.Findings...)
		aboutColumns := slices.DeleteFunc(all, func(f finding.Finding) bool { return f.About != "columns" })
		if err := aboutColumns.Err(); err != nil {
			return fmt.Errorf("%w: %w", err, outbox.ErrNotOutbox)
		}
		for _, f := range report.Findings.From(finding.Warn) {
			if report.Proposes(f) { // the proposed command is for a table that has no slot yet
				f.Fix = "relay doctor"
			}
			if f.Code == finding.ColumnUnsent && report.Fresh { // this setup goes on, and stores the layout without the column
				f.Fix += ", and repeat this command with --change-setup"
			}
			p.Log.Warn("check the table before relay runs", "code", f.Code, "reason", f.Text, "fix", f.Fix)
		}
		return nil
	})
}

// checkRenames logs each renamed table in whose place Setup will try to create an empty one, or fails if a view is
// there.
func (p Pipeline) checkRenames(state slot.State) error {
	findings := state.JudgeRenames(p.Slot)
	if err := findings.Err(); err != nil {
		return err
	}
	for _, f := range findings {
		p.Log.Warn("setup will try to create an empty table under a former name", "code", f.Code, "reason", f.Text, "fix", f.Fix)
	}
	return nil
}

// adviseAge adds a fix to retention.ErrNoCreatedAt: the flag or the statement that lets retention tell the age of rows.
// It returns any other error as it is.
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
