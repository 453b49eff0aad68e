package slot

import (
	"maps"
	"strconv"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/outbox"
)

// catalog has the catalog rows of a publication. An age is that of a row's xmin, so a row with a smaller age was
// written later.
type catalog struct {
	OID, Xmin       uint32
	Age, CommentAge uint32
	Entries         []entry
	Access          state.Access
	Delegated       bool // some role can write the state's copy of the record, but not the comment
}

// entry is a row of pg_publication_rel or, without a table's name, of pg_publication_namespace.
type entry struct {
	Table    outbox.Table
	OID, Age uint32
}

// catalogDocument is the catalog of publication p. Version 14 lacks pg_publication_namespace, so pg_depend stands in
// for it.
const catalogDocument = `jsonb_build_object('oid', p.oid::bigint, 'xmin', p.xmin::text::bigint, 'age', age(p.xmin) & 4294967295,
		'commentage', (SELECT age(d.xmin) & 4294967295 FROM pg_description d
			WHERE d.objoid = p.oid AND d.classoid = 'pg_publication'::regclass),
		'entries', (SELECT jsonb_agg(jsonb_build_object('table', jsonb_build_object('schema', n.nspname, 'name', e.name),
				'oid', e.oid::bigint, 'age', age(e.written) & 4294967295))
			FROM (SELECT r.oid, r.xmin, c.relnamespace, c.relname
				FROM pg_publication_rel r JOIN pg_class c ON c.oid = r.prrelid WHERE r.prpubid = p.oid
				UNION ALL SELECT d.objid, d.xmin, d.refobjid, NULL FROM pg_depend own JOIN pg_depend d USING (classid, objid)
				WHERE own.refclassid = 'pg_publication'::regclass AND own.refobjid = p.oid AND d.refclassid = 'pg_namespace'::regclass
			) AS e (oid, written, namespace, name) JOIN pg_namespace n ON n.oid = e.namespace),
		'access', ` + state.AccessSQL + `, 'delegated', ` + delegatedSQL + `)`

// catalog is zero for a Publication that was not read from a server.
func (p *Publication) catalog() catalog {
	if p.details == nil {
		return catalog{}
	}
	return *p.details
}

// entry returns the row that publishes a table: its own, or else that of its schema. It is zero if there is none.
func (c catalog) entry(table outbox.Table) (found entry) {
	for _, e := range c.Entries {
		if e.Table == table {
			return e
		}
		if e.Table == (outbox.Table{Schema: table.Schema}) {
			found = e
		}
	}
	return found
}

// migrate fills in the Identity of each slot in m for which an earlier release recorded none. That release wrote the
// record into the comment, so a catalog row has changed since then only if it was written after the comment. The next
// write of the comment destroys this evidence, so every write stores the result.
func (c catalog) migrate(m *Mark) {
	for slot, b := range m.Slots {
		hasIdentity := b.Identity.Publication != 0
		if hasIdentity || c.OID == 0 {
			continue
		}
		b.Identity.Publication = c.OID
		if !writtenAfter(c.Age, c.CommentAge) { // otherwise Options stays 0, which means changed
			b.Identity.Options = c.Xmin
		}
		members, unproven := c.membersAtComment(*m, slot)
		b.Identity.Members = members
		b.Identity.Unproven = b.Identity.Unproven || unproven
		m.Slots[slot] = b
	}
}

// membersAtComment returns [Identity.Members] for a slot in the record m, as of the time when the comment was written.
// unproven means that a table may have left the publication and returned before that.
func (c catalog) membersAtComment(m Mark, slot string) (members map[string]uint32, unproven bool) {
	const changed = 0 // in place of an OID
	members = map[string]uint32{}
	served, _ := m.serves(slot)
	for name := range served {
		table, err := outbox.ParseTable(name)
		row := c.entry(table)
		if err != nil || row.OID == 0 { // no catalog row publishes the table
			continue
		}
		if writtenAfter(row.Age, c.CommentAge) {
			members[name] = changed
			continue
		}
		members[name] = row.OID
		// The comment may have been rewritten or restored after the table came back. A table that was added after the
		// publication's last change either joined later, as the record would show, or has left and returned.
		if writtenAfter(row.Age, c.Age) && !m.joinedLater(name) {
			unproven = true
		}
	}
	return members, unproven
}

// writtenAfter reports whether one catalog row was written after another, given the ages of their xmins.
func writtenAfter(age, otherAge uint32) bool { return age < otherAge }

// joinedLater reports whether relay has served another table before this one.
func (m Mark) joinedLater(table string) bool {
	for _, since := range m.Tables {
		if since.Before(m.Tables[table]) {
			return true
		}
	}
	return false
}

// identity returns the present cluster, and the catalog rows through which the slot now reads: the publication's, and
// the one that publishes each table. Outbox tables go by name and inheritance children by OID, and those without such a
// row are left out. It is zero without a publication.
func (s State) identity() Identity {
	if s.Publication == nil {
		return Identity{}
	}
	c := s.Publication.catalog()
	id := Identity{System: s.SystemID, Publication: c.OID, Options: c.Xmin, Members: map[string]uint32{}}
	for _, t := range s.Tables {
		id.Members[t.Name.String()] = c.entry(t.Name).OID
		for _, child := range t.Children {
			id.Members[strconv.FormatUint(uint64(child.OID), 10)] = c.entry(child.Name).OID
		}
	}
	maps.DeleteFunc(id.Members, func(_ string, oid uint32) bool { return oid == 0 })
	return id
}

// withMembers adds the tables that have joined to a begin's Identity. It overwrites none.
func (s State) withMembers(b Begin) Begin {
	if members := s.identity().Members; len(members) > 0 {
		maps.Copy(members, b.Identity.Members)
		b.Identity.Members = members
	}
	return b
}
