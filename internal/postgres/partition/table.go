package partition

import (
	"slices"
	"time"

	"github.com/relay/relay/outbox"
)

const day = 24 * time.Hour

// Table is an outbox that is partitioned by ranges of created_at, as one role sees it.
type Table struct {
	Name       outbox.Table
	Partitions []Partition // the oldest first

	servedNames []outbox.Table // under which a slot has served it; a rename leaves the partitions their names

	zoneless bool // created_at has no time zone, and the bounds are read as UTC

	// Names for SQL, with quotes only where it needs them: a log in text format would escape those.
	table, schema, role, owner string
	unusedRole                 string // a name for a role that would own only this table

	roleOwns     bool // the role has the privileges of the table's owner
	roleCreates  bool // it has CREATE on the schema
	ownerCreates bool // so has the owner, or else PostgreSQL lets only a superuser give it a table
	ownerIsAdmin bool // the owner can act as a superuser, or as a role that manages others
}

// Partition is a partition of a [Table]. A missing bound, for example of a default partition, is a century away.
type Partition struct {
	Name     string
	From, To time.Time

	schema     string
	scheduled  bool // it has the comment [Scheduled]
	otherOwner bool // than the table's
	roleOwns   bool // the role has the privileges of the partition's owner
	ownerOwns  bool // so has the table's owner
}

// End returns the end of the time, from now on, for which the table has partitions without a gap.
func (t *Table) End(now time.Time) time.Time {
	end := now
	for _, p := range t.Partitions {
		if !p.From.After(end) && p.To.After(end) {
			end = p.To
		}
	}
	return end
}

// HasOlder reports whether a partition ends before a time.
func (t *Table) HasOlder(than time.Time) bool {
	return slices.ContainsFunc(t.Partitions, func(p Partition) bool { return p.To.Before(than) })
}

// overlaps reports whether a partition has any of the times from from until just before to.
func (t *Table) overlaps(from, to time.Time) bool {
	return slices.ContainsFunc(t.Partitions, func(p Partition) bool { return p.From.Before(to) && p.To.After(from) })
}

// newest returns the partition that ends last, or nil.
func (t *Table) newest() *Partition {
	if len(t.Partitions) == 0 {
		return nil
	}
	return new(slices.MaxFunc(t.Partitions, func(a, b Partition) int { return a.To.Compare(b.To) }))
}

// Foreign returns the name of the newest partition unless that is one of relay's. Somebody else then adds the
// partitions, for example by month, and one of relay's would be in their way.
func (t *Table) Foreign() string {
	if p := t.newest(); p != nil && !t.isDaily(p) {
		return p.Name
	}
	return ""
}

// isDaily reports whether a partition has the name and the bounds that relay gives, or gave before the table was
// renamed. The name alone does not tell: other tools give the same to a week, a month or a local day. Nor does its
// suffix: a team's job may name its days after anything.
func (t *Table) isDaily(p *Partition) bool {
	coversUTCDay := p.From.Equal(p.From.Truncate(day)) && p.To.Sub(p.From) == day
	return coversUTCDay && (p.isNamedAfter(t.Name) || slices.ContainsFunc(t.servedNames, p.isNamedAfter))
}

func (p *Partition) isNamedAfter(table outbox.Table) bool {
	return p.Name == table.Partition(p.From).Name
}

// newestHasFormerName reports whether the newest partition is relay's only by a former name of the table. relay outbox
// create then adds none, because it has no slot whose record would tell it that name.
func (t *Table) newestHasFormerName() bool {
	p := t.newest()
	return p != nil && t.isDaily(p) && !p.isNamedAfter(t.Name)
}

// own reports whether the partitions are relay's.
func (t *Table) own() bool { return t.Foreign() == "" }

// JobAddsPartitions reports whether a repeated relay outbox create has added the newest partition, and can add the
// next, so that the leader need not.
func (t *Table) JobAddsPartitions() bool {
	p := t.newest()
	return p != nil && p.scheduled && !t.newestHasFormerName()
}
