package partition

import (
	"slices"
	"strings"

	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/internal/text/sqlfix"
)

func (t *Table) canAdd() bool { return t.roleOwns && t.roleCreates }

func (t *Table) canDrop() bool {
	return t.roleOwns && !slices.ContainsFunc(t.Partitions, func(p Partition) bool { return !p.roleOwns })
}

// withOtherOwner returns the partitions that do not belong to the table's owner.
func (t *Table) withOtherOwner() []Partition {
	return slices.DeleteFunc(slices.Clone(t.Partitions), func(p Partition) bool { return !p.otherOwner })
}

// statement is SQL for a person to paste, with an optional note for its comment.
type statement struct{ sql, note string }

// lines returns each statement with its comment.
func lines(statements []statement) (all []string) {
	for _, s := range statements {
		line := s.sql
		if s.note != "" {
			line = sqlfix.Noted(line, s.note)
		}
		all = append(all, line)
	}
	return all
}

// Grants returns the statements with which an administrator lets the role add and drop partitions, or none if it can.
func (t *Table) Grants() []string { return lines(t.grants()) }

// GrantsOnOneLine is [Table.Grants] for a log. All notes come last, because a comment disables the rest of its line.
func (t *Table) GrantsOnOneLine() string {
	var sql, notes []string
	for _, s := range t.grants() {
		sql = append(sql, s.sql)
		if s.note != "" {
			notes = append(notes, s.note)
		}
	}
	line := strings.Join(sql, " ")
	if notes == nil {
		return line
	}
	return sqlfix.Noted(line, notes...)
}

// grants returns the statements that let the role add and drop partitions, or nil if it can. For that it needs the
// privileges of the owner of the table and of all partitions. So the partitions go to the table's owner, and the role
// becomes a member of that owner unless it has its privileges already. If that would make the role an administrator,
// the table and its partitions get a new owner first.
func (t *Table) grants() []statement {
	if t.canAdd() && t.canDrop() {
		return nil
	}
	if t.roleOwns {
		return t.ownership()
	}
	if !t.ownerIsAdmin {
		return append(t.ownership(), t.grantMembership(t.owner))
	}
	// A member of this owner could take over the server, so the table moves to a role that has nothing else.
	return []statement{
		{sql: "CREATE ROLE " + t.unusedRole + ";"},
		{sql: "GRANT " + t.unusedRole + " TO " + t.owner + ";"},
		t.grantSchema(t.unusedRole),
		t.giveTo(t.unusedRole),
		t.grantMembership(t.unusedRole),
	}
}

// ownership returns the statements after which all partitions, also those that relay adds later, belong to the table's
// owner.
func (t *Table) ownership() (statements []statement) {
	if !t.ownerCreates {
		statements = append(statements, t.grantSchema(t.owner))
	}
	if len(t.withOtherOwner()) > 0 {
		statements = append(statements, t.giveTo(t.owner))
	}
	return statements
}

func (t *Table) grantMembership(owner string) statement {
	return statement{sql: "GRANT " + owner + " TO " + t.role + ";", note: "with all privileges of the table's owner"}
}

func (t *Table) grantSchema(role string) statement {
	return statement{sql: "GRANT USAGE, CREATE ON SCHEMA " + t.schema + " TO " + role + ";"}
}

// giveTo returns a statement that changes the owner of the table and of each partition, which ALTER TABLE alone does
// not.
func (t *Table) giveTo(role string) statement {
	alter := quote.SQL("ALTER TABLE %s OWNER TO " + strings.ReplaceAll(role, "%", "%%"))
	alterAll := "EXECUTE (SELECT string_agg(format(" + alter + ", relid), '; ') " +
		"FROM pg_partition_tree(" + quote.SQL(t.table) + "));"
	who := "as a member of " + t.owner
	if len(t.withOtherOwner()) > 0 {
		who += " and of the owners of the partitions"
	}
	return statement{sql: sqlfix.Locking(alterAll), note: who}
}
