package rowset

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/sqlfix"
	"github.com/relay/relay/slot"
)

// Skipped is a table that was not compared.
type Skipped struct {
	Text, Fix string
	Served    bool // the slot delivers the table
	Rows      bool // it has rows, or may have
}

// Readable returns the tables of a slot, or the reason why this role cannot read them as outbox tables. Tables under
// row level security, and tables that do not exist, are returned in skipped instead.
func Readable(ctx context.Context, conn *pgx.Conn, cfg slot.Config, s slot.State) (tables []Table, skipped []Skipped, err error) {
	if err := whyUnreadable(cfg, s); err != nil {
		return nil, nil, err
	}
	for one, ofTable := range s.Each(cfg) {
		if ofTable.Table == nil {
			skipped = append(skipped, Skipped{Text: fmt.Sprintf("what became of the events of %s: the table does not exist", one.Table)})
			continue
		}
		t := TableOf(one, ofTable)
		if t.Joined, err = joinedBy(ctx, conn, ofTable.Table.OID, one.Publication); err != nil {
			return nil, nil, fmt.Errorf("inspect table %s: %w", one.Table, err)
		}
		if ofTable.Table.Rights.RowSecurity {
			skipped = append(skipped, RowSecurity(ofTable.Table, ofTable.Role))
			continue
		}
		tables = append(tables, t)
	}
	return tables, skipped, nil
}

// whyUnreadable returns the failure of the slot or the role that keeps the tables from being compared, nil if there is
// none.
func whyUnreadable(cfg slot.Config, s slot.State) error {
	// Failed goes by the codes and ignores the level, so this first reduces the slot's findings to its failures, and
	// the finding that it is unfinished.
	found := slices.DeleteFunc(s.Bearable(cfg, s.Findings(cfg)), func(f finding.Finding) bool {
		return f.Level != finding.Fail && f.Code != finding.SlotUnfinished
	})
	return diagnosis.Failed(append(found, s.JudgeRights(cfg)...), finding.InRecovery,
		finding.TableMissing, finding.TableUnfit, finding.TableNotReadable, finding.ColumnMissing, finding.ColumnType, finding.IDNotUUID,
		finding.SlotPhysical, finding.SlotWrongPlugin, finding.SlotWrongDatabase, finding.SlotUnfinished)
}

// joinedBy returns the transaction that put a table into a publication: the xmin of its row in pg_publication_rel, or
// without such a row that of the publication itself. It returns 0 if there is no publication.
func joinedBy(ctx context.Context, conn *pgx.Conn, table uint32, publication string) (xid uint32, err error) {
	err = conn.QueryRow(ctx, `SELECT coalesce((SELECT coalesce(r.xmin, p.xmin) FROM pg_publication p
			LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = $1::oid WHERE p.pubname = $2), '0')`,
		pgx.QueryExecModeExec, table, publication).Scan(&xid)
	return xid, err
}

// RowSecurity describes a table whose policies apply to a role.
func RowSecurity(table *slot.Table, role string) Skipped {
	return Skipped{
		Text:   fmt.Sprintf("row level security hides rows of %s from role %s", table.Name, role),
		Fix:    passRowSecurity(table.Rights, pgx.Identifier{role}.Sanitize()),
		Served: true,
		Rows:   true,
	}
}

// passRowSecurity returns the ways to exempt a role, given as SQL, from a table's policies. Some services let nobody
// give BYPASSRLS, so the second way is membership in the table's owner. A policy for the role is no way: it would be no
// evidence that the role sees every row.
func passRowSecurity(rights slot.Rights, role string) string {
	bypass := sqlfix.Noted("ALTER ROLE "+role+" BYPASSRLS;", sqlfix.AsSuperuser)
	const page = "docs/security.md#row-level-security"
	switch {
	case rights.OwnerIsAdmin: // its member could take over the server
		return bypass + "\nor give the table to a role that is no administrator, and make relay its member: " + page
	case rights.RowSecurityForced: // the application may connect as the owner, and rely on that
		return bypass + "\nor stop forcing the policies on the owner of the table, and make relay its member: " + page
	}
	owner := pgx.Identifier{rights.Owner}.Sanitize()
	join := sqlfix.Noted("GRANT "+owner+" TO "+role+";",
		"relay can then write, alter and drop this table, add triggers that run as whoever inserts, "+
			"and use every other privilege of "+owner)
	return bypass + "\nor, since the policies do not apply to the owner of the table:\n" + join
}

// Hidden returns an error if the slot delivers one of the skipped tables.
func Hidden(skipped []Skipped) error {
	var l finding.List
	for _, s := range skipped {
		if s.Served {
			l.Add(finding.Fail, "row_security", finding.RowSecurity, s.Fix, "%s", s.Text)
		}
	}
	return l.Err()
}

// Unprivileged reports whether an error of Readable or Hidden is about the role's privileges.
func Unprivileged(err error) bool {
	e, is := errors.AsType[*finding.Error](err)
	return is && (e.Code == finding.TableNotReadable || e.Code == finding.RowSecurity)
}

// Unpublished returns the outbox tables that a pattern matches and the publication lacks, apart from those that are
// compared.
func Unpublished(ctx context.Context, conn *pgx.Conn, cfg slot.Config, catalog slot.State, compared []Table) (skipped []Skipped) {
	for _, t := range catalog.Tables {
		isCompared := slices.ContainsFunc(compared, func(u Table) bool { return u.Table == t.Name })
		isOutbox := !slices.ContainsFunc(cfg.Layout.Required(), func(name string) bool { return t.Column(name) == nil })
		if isCompared || t.Member || !isOutbox {
			continue
		}
		s := Skipped{
			Text: fmt.Sprintf("table %s is not in the publication, and was not compared", t.Name),
			Fix:  human.Commented("relay slot create", human.BesideJob),
		}
		if err := conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM "+t.Name.SQL()+")").Scan(&s.Rows); err != nil {
			s.Rows = true // it may have some
		}
		skipped = append(skipped, s)
	}
	return skipped
}
