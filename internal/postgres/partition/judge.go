package partition

import (
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/sqlfix"
	"github.com/relay/relay/outbox"
)

// Notice is how long before the partitions end relay warns of that: it spans a weekend.
const Notice = 3 * day

// AddYourself is the fix for a table to which relay adds no partition.
const AddYourself = "add the partitions of the coming days yourself, or check the job that does"

const about = "partitions"

// JudgeEnd reports how long the table has partitions. It fails if an insert would fail now, and warns if the partitions
// end soon and are relay's own: another tool may well add its partitions at the last moment.
func (t *Table) JudgeEnd(now time.Time) (l finding.List) {
	switch end := t.End(now); {
	case t.RefusesInserts(now):
		l.Add(finding.Fail, about, finding.PartitionsEnd, t.extension(), "table %s has no partition for the current time: inserts fail", t.Name)
	case t.own() && end.Sub(now) < Notice:
		l.Add(finding.Warn, about, finding.PartitionsEnd, t.extension(), "the partitions of table %s end in %s, at %s: inserts fail from then on",
			t.Name, human.Span(end.Sub(now)), end.UTC().Format(time.RFC3339))
	case end.After(now.AddDate(99, 0, 0)): // Inspect gives a missing bound as a century from now
		l.OK(about, "table %s has a partition for any later time", t.Name)
	default:
		l.OK(about, "table %s has partitions until %s", t.Name, end.UTC().Format(time.RFC3339))
	}
	return l
}

// RefusesInserts reports whether a row that is created now has no partition.
func (t *Table) RefusesInserts(now time.Time) bool {
	if t.zoneless && !t.own() { // the column may hold the local time of any zone
		return !t.overlaps(now.Add(-12*time.Hour), now.Add(14*time.Hour))
	}
	return t.End(now).Equal(now)
}

// extension returns the fix for partitions that end: relay outbox create, after the grants that the role lacks for it.
// If another tool adds the partitions, the fix refers to that.
func (t *Table) extension() string {
	if !t.own() {
		return AddYourself
	}
	create := "relay outbox create"
	if name := t.Name.String(); name != outbox.DefaultTable {
		create += human.Arguments(human.Flag{Name: "table", Value: name})
	}
	var grants []string
	if !t.canAdd() {
		grants = t.Grants()
	}
	return strings.Join(slices.Concat(grants, t.renameNewest(), []string{create + "  # adds the partitions at once"}), "\n")
}

// renameNewest returns the statement after which relay outbox create adds partitions to a renamed table, or nil if it
// does so already.
func (t *Table) renameNewest() []string {
	if !t.newestHasFormerName() {
		return nil
	}
	p := t.newest()
	from := outbox.Table{Schema: p.schema, Name: p.Name}
	to := pgx.Identifier{t.Name.Partition(p.From).Name}
	rename := sqlfix.Locking("ALTER TABLE " + from.SQL() + " RENAME TO " + to.Sanitize() + ";")
	return []string{sqlfix.Noted(rename, "as its owner", "relay outbox create adds no partition until this one has the table's new name")}
}

// JudgePrivileges warns if the inspected role, which is a leader's, cannot add partitions and no job does, or cannot
// drop them although retention is on. It judges only a table whose partitions are relay's own.
func (t *Table) JudgePrivileges(retention bool) (l finding.List) {
	if !t.own() {
		return nil
	}
	warn := func(cannot, consequence string, fix []string) {
		l.Add(finding.Warn, about, finding.PartitionOwner, strings.Join(fix, "\n"),
			"role %s cannot %s the partitions of table %s: %s", t.role, cannot, t.Name, consequence)
	}
	switch {
	case t.canAdd():
	case t.JobAddsPartitions():
		l.OK(about, "relay outbox create has added the newest partition of table %s, and must be repeated, since role %s cannot add any", t.Name, t.role)
	default:
		warn("add to", "inserts fail when they end, unless a job repeats relay outbox create", append(t.Grants(), t.renameNewest()...))
	}
	if retention && !t.canDrop() {
		warn("drop", "retention fails, and the table grows", t.Grants())
	}
	return l
}

// JudgeOwners names the partitions that do not belong to the table's owner. It warns if the partitions are relay's own,
// and the table's owner lacks the privileges of a partition's owner. Otherwise the finding is only a hint: no harm is
// done, or another tool chooses the owner.
func (t *Table) JudgeOwners() (l finding.List) {
	others := t.withOtherOwner()
	if len(others) == 0 {
		return nil
	}
	which := "partition " + others[0].Name + " has"
	if len(others) > 1 {
		which = human.Plural(len(others), "partition", "partitions") + ", from " + others[0].Name + " on, have"
	}
	level := finding.OK
	code := finding.Code("")
	consequence := ""
	if t.own() && slices.ContainsFunc(others, func(p Partition) bool { return !p.ownerOwns }) {
		level = finding.Warn
		code = finding.PartitionOwner
		consequence = ": role " + t.owner + " cannot dump or alter the table"
	}
	l.Add(level, about, code, strings.Join(lines(t.ownership()), "\n"), "%s another owner than table %s%s", which, t.Name, consequence)
	return l
}
