package checkup

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/setup/fit"
	"github.com/relay/relay/outbox"
)

// checkTables returns the findings of pg together with those that need the tables' rows: whether the layout fits them,
// whether retention can tell their age, the check constraint, and the comparison with an earlier publisher's messages.
//
// Before the first set-up, the rows can suggest a better layout than the given one. The command for that layout then
// replaces every relay setup among the report's fixes (r.fixes.Setup), and pg is asked and judged again for the columns
// of that layout.
func (r *DoctorReport) checkTables(ctx context.Context, s *inspection, pg *Postgres, nats NATS, o DoctorOptions) finding.List {
	c := s.Config
	l := pg.Findings(c.Slot)
	if pg.InRecovery {
		return l
	}
	err := s.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		examined := fit.Examine(ctx, conn, c.Slot, s.seen)
		l = append(examined.Amend(l), examined.Findings...)
		indexOf := func(code finding.Code) int {
			return slices.IndexFunc(l, func(f finding.Finding) bool { return f.Code == code })
		}
		if o.Retention > 0 && examined.AgeFix != "" && indexOf(finding.TimeMissing) < 0 {
			l.Add(finding.Warn, outbox.ColumnCreatedAt, finding.TimeMissing, examined.AgeFix,
				"retention needs a column that tells the age of rows")
		}
		if slices.ContainsFunc(l, func(f finding.Finding) bool { return f.Fix == fit.MapByHand }) {
			r.fixes.Setup = fit.MapByHand // setup would refuse the table
		}
		if examined.Fresh && examined.Setup != "" { // a constraint has to wait until the layout is settled
			r.fixes.Setup = examined.Setup
			outdated := pg.judgeColumns(c.Slot)
			c.Slot.Layout = examined.Layout
			if err := pg.askTables(ctx, conn, c.Slot); err != nil {
				return err
			}
			l = replaceFindings(l, outdated, pg.judgeColumns(c.Slot))
			return nil
		}
		check := outbox.CheckOptions{Layout: c.Slot.Layout, MessageBytes: int(nats.MessageBytes())}
		l = append(l, pg.checkConstraint(ctx, conn, c.Slot, outbox.DDLOptions{Check: check, CheckFunction: o.CheckFunction})...)
		// Before the first set-up, a single missing table may only be misnamed, so name similar ones.
		if i := indexOf(finding.TableMissing); i >= 0 && examined.Fresh && len(c.Slot.Tables) == 1 {
			hint, err := fit.Similar(ctx, conn, c.Slot.Tables[0])
			l[i].Text += hint
			return err
		}
		return nil
	})
	if err != nil {
		l.Unknown("rows", "not checked: %s", err)
		return l
	}
	return append(l, s.checkPredecessor(ctx, c.Slot, nats.Tail, o)...)
}

// replaceFindings exchanges the findings about the given layout's columns for those about the proposed layout's. The
// failures among the outdated ones stay, and no finding is listed twice.
func replaceFindings(l, outdated, proposed finding.List) finding.List {
	gone := func(f finding.Finding) bool { return f.Level != finding.Fail && slices.Contains(outdated, f) }
	l = slices.DeleteFunc(l, gone)
	proposed = slices.DeleteFunc(proposed, func(f finding.Finding) bool { return slices.Contains(l, f) })
	return append(l, proposed...)
}
