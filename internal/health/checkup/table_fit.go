package checkup

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/setup/fit"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// checkTables returns the findings of pg together with those that need the tables' rows: whether the layout fits them,
// whether retention can tell their age, the check constraint, and the comparison with an earlier publisher's messages.
//
// Before the first set-up, the rows can suggest a better layout than the given one. The command for that layout then
// replaces every relay setup among the report's fixes (r.fixes.Setup), and pg is asked and judged again for the columns
// of that layout.
func (r *DoctorReport) checkTables(ctx context.Context, s *inspection, pg *Postgres, nats NATS, o DoctorOptions) finding.List {
	t := tablesCheck{pg: pg, cfg: s.Slot, found: pg.Findings(s.Slot)}
	if pg.InRecovery {
		return t.found
	}
	err := s.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		examined := fit.Examine(ctx, conn, t.cfg, s.seen)
		t.addFit(examined, o)
		if examined.Fresh && examined.MayHavePublisher() {
			r.fixes.SetupCaveat = human.BesideJob
		}
		if nats.Stream != nil {
			t.found = append(t.found, examined.CheckSubjects(ctx, *nats.Stream)...)
		}
		if t.needsMappingByHand() {
			r.fixes.Setup = fit.MapByHand // setup would refuse the table
		}
		if examined.Fresh && examined.Setup != "" { // a constraint has to wait until the layout is settled
			r.fixes.Setup = examined.Setup
			return t.switchLayout(ctx, conn, examined.Layout)
		}
		t.addConstraint(ctx, conn, nats, o)
		if examined.Fresh { // before the first set-up, a missing table may only be misnamed
			return t.nameSimilarTables(ctx, conn)
		}
		return nil
	})
	if err != nil {
		t.found.Unknown("rows", "not checked: %s", err)
		return t.found
	}
	job := s.checkPredecessor(ctx, t.cfg, nats, o)
	if job.Command != "" {
		r.fixes.Setup = job.Command // any other setup would store flags that do not match the job
	}
	r.jobSubjectFix = job.SubjectFix
	return append(t.found, job.Findings...)
}

// tablesCheck is the state of one call of checkTables.
type tablesCheck struct {
	pg    *Postgres
	cfg   slot.Config  // has the given layout until switchLayout
	found finding.List // so far
}

// addFit adds what the examination of the rows has found, and warns if retention could not tell their age.
func (t *tablesCheck) addFit(examined fit.Report, o DoctorOptions) {
	t.found = append(examined.Amend(t.found), examined.Findings...)
	t.pg.UniqueKeys = examined.UniqueKeys
	reported := slices.ContainsFunc(t.found, func(f finding.Finding) bool { return f.Code == finding.TimeMissing })
	prunes := o.Retention > 0 || o.Leader.Retention || o.Production
	if prunes && examined.AgeFix != "" && !reported {
		t.found.Add(finding.Warn, outbox.ColumnCreatedAt, finding.TimeMissing, examined.AgeFix,
			"retention needs a column that tells the age of rows")
	}
}

// needsMappingByHand reports whether a finding asks the operator to map the columns.
func (t *tablesCheck) needsMappingByHand() bool {
	return slices.ContainsFunc(t.found, func(f finding.Finding) bool { return f.Fix == fit.MapByHand })
}

// switchLayout continues the check under the proposed layout. It asks for the tables' facts again, which replaces those
// in t.pg, and exchanges the findings about the columns.
func (t *tablesCheck) switchLayout(ctx context.Context, conn *pgx.Conn, proposed outbox.Layout) error {
	underGiven := t.pg.judgeColumns(t.cfg)
	t.cfg.Layout = proposed
	if err := t.pg.askTables(ctx, conn, t.cfg); err != nil {
		return err
	}
	underProposed := t.pg.judgeColumns(t.cfg)
	t.found = replaceFindings(t.found, underGiven, underProposed)
	return nil
}

// addConstraint adds the findings about the tables' check constraints.
func (t *tablesCheck) addConstraint(ctx context.Context, conn *pgx.Conn, nats NATS, o DoctorOptions) {
	check := outbox.CheckOptions{Layout: t.cfg.Layout, MessageBytes: int(nats.MessageBytes())}
	want := outbox.DDLOptions{Check: check, CheckFunction: o.CheckFunction}
	t.found = append(t.found, t.pg.checkConstraint(ctx, conn, t.cfg, want)...)
}

// nameSimilarTables adds the names of similar tables to the finding about a missing table, if only one is configured.
func (t *tablesCheck) nameSimilarTables(ctx context.Context, conn *pgx.Conn) error {
	missing := slices.IndexFunc(t.found, func(f finding.Finding) bool { return f.Code == finding.TableMissing })
	if missing < 0 || len(t.cfg.Tables) != 1 {
		return nil
	}
	hint, err := fit.Similar(ctx, conn, t.cfg.Tables[0])
	t.found[missing].Text += hint
	return err
}

// replaceFindings exchanges the findings about the given layout's columns for those about the proposed layout's. The
// failures among the outdated ones stay, and no finding is listed twice.
func replaceFindings(l, outdated, proposed finding.List) finding.List {
	gone := func(f finding.Finding) bool { return f.Level != finding.Fail && slices.Contains(outdated, f) }
	l = slices.DeleteFunc(l, gone)
	proposed = slices.DeleteFunc(proposed, func(f finding.Finding) bool { return slices.Contains(l, f) })
	return append(l, proposed...)
}
