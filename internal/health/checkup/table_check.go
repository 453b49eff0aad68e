package checkup

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/setup/fit"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/sqlfix"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

const aboutCheck = "table_check"

// checkConstraint reports whether each table has a check constraint that refuses poison events, and if it is sound,
// whether its limit on payloads suits NATS. The fix adds or replaces the constraint. Partitions, and tables that cannot
// have the constraint, are left out.
func (e Postgres) checkConstraint(ctx context.Context, conn *pgx.Conn, cfg slot.Config, want outbox.DDLOptions) (l finding.List) {
	for tableCfg, one := range e.each(cfg) {
		if fit.NeedsConstraint(one.Table, want.Check.Layout) {
			l = append(l, one.checkTableConstraint(ctx, conn, tableCfg.Table, want)...)
		}
	}
	return l
}

// checkTableConstraint judges the constraint of the one table that e describes: its defect, or else its limit.
func (e Postgres) checkTableConstraint(ctx context.Context, conn *pgx.Conn, table outbox.Table, want outbox.DDLOptions) (l finding.List) {
	untested := func(err error) finding.List {
		l.Unknown(aboutCheck, "%s of %s was not tested: %s", outbox.CheckName, table, slot.Explain(err))
		return l
	}
	defect, err := e.checkDefect(ctx, conn, want)
	if err != nil {
		return untested(err)
	}
	if defect != "" {
		fix, remark := fit.Recommend(ctx, conn, e.Table, want.Check, e.constraintSQL(want)...)
		l.Add(finding.Warn, aboutCheck, finding.TableUnchecked, fix, "%s %s%s", table, defect, remark)
		return l
	}
	limit, err := fit.ReadLimit(ctx, conn, table)
	if err != nil {
		return untested(err)
	}
	return e.checkLimit(ctx, conn, limit, want.Check)
}

// fileMessageBytes is the largest message that a stream in files stores, whatever max_payload is.
const fileMessageBytes = 32 << 20

// checkLimit compares limit, the largest payload that the table's constraint admits, with o.MessageBytes, the largest
// message that NATS takes; either is 0 if it is not known. A constraint that admits more gets a warning. A lower limit
// can be intended, so it gets only a hint. Both come with the SQL for a new constraint, which calls a function if the
// present one does.
func (e Postgres) checkLimit(ctx context.Context, conn *pgx.Conn, limit fit.Limit, o outbox.CheckOptions) (l finding.List) {
	excess := limit.Excess(o.MessageBytes)
	o.MessageBytes = min(o.MessageBytes, fileMessageBytes) // a stream in files stores no larger message
	alter := e.constraintSQL(outbox.DDLOptions{Check: o, CheckFunction: e.CheckCalls})
	admitsLess := limit > 0 && int(limit)+headerRoom < o.MessageBytes
	switch {
	case excess != "":
		fix, remark := fit.Recommend(ctx, conn, e.Table, o, alter...)
		l.Add(finding.Warn, aboutCheck, finding.TableUnchecked, fix, "%s %s%s", e.Table.Name, excess, remark)
	case admitsLess:
		l.Add(finding.OK, aboutCheck, "", sqlfix.Locking(alter...),
			"%s refuses payloads over %s, although a message may have %s; to admit them in %s:",
			outbox.CheckName, human.Size(int64(limit)), human.Size(int64(o.MessageBytes)), e.Table.Name)
	default:
		l.OK(aboutCheck, "%s refuses malformed events and oversized payloads", outbox.CheckName)
	}
	return l
}

// checkDefect returns why the table needs a new check constraint, or "" if the present one is sound. The text continues
// a sentence that begins with the table's name. Beside the catalog's facts, it tests the constraint on made-up poison
// rows.
func (e Postgres) checkDefect(ctx context.Context, conn *pgx.Conn, want outbox.DDLOptions) (string, error) {
	const has = "has a " + outbox.CheckName
	defect, err := fit.NewDefects(want.Check).Find(ctx, conn, e.Table)
	switch {
	case errors.Is(err, fit.ErrForeignCode):
		return has + " that doctor does not test, because " + err.Error(), nil
	case defect != "":
		return defect, nil
	case e.CheckRaw:
		return has + " of an earlier release, which works, but slows each INSERT and has control characters that git and schema tools alter", nil
	case want.CheckFunction && !e.CheckCalls:
		return has + " that calls no function, so its error does not name the rule", nil
	}
	return "", err
}

// constraintSQL returns the statements that give the table a new constraint, for [sqlfix.Locking]. They scan no rows,
// and one statement drops and adds, so the table is never without a constraint.
func (e Postgres) constraintSQL(want outbox.DDLOptions) (statements []string) {
	t := e.Table
	alter := "ALTER TABLE " + e.Table.Name.SQL()
	// Only the ADD clause is kept, so that a DROP can stand before it in the same ALTER TABLE.
	add := strings.TrimPrefix(outbox.AddCheck(t.Name, t.Types(), want.Check), alter)
	if want.CheckFunction {
		f := outbox.NewCheckFunction(t.Name, t.Types(), want.Check)
		create := strings.NewReplacer("\n    ", " ", "\n  ", " ", "\n", " ").Replace(f.Create) // on one line
		statements = append(statements, create, f.Grant)
		add = " ADD CONSTRAINT " + outbox.CheckName + " CHECK (" + f.Call + ") NOT VALID;"
	}
	if e.Check {
		alter += " DROP CONSTRAINT " + outbox.CheckName + ","
	}
	return append(statements, alter+add)
}
