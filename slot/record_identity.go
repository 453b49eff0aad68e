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
// record into the comment, so a catalog row that is older than the comment has not changed since, and a younger one is
// recorded as changed (0). The next write of the comment destroys this evidence, so every write stores the result.
//
// An age is that of a row's xmin: the row with the smaller age was written later.
func (c catalog) migrate(m *Mark) {
	for slot, b := range m.Slots {
		id := &b.Identity
		if id.Publication != 0 || c.OID == 0 {
			continue
		}
		id.Publication = c.OID
		id.Members = map[string]uint32{}
		if c.Age >= c.CommentAge {
			id.Options = c.Xmin
		}
		served, _ := m.serves(slot)
		for name := range served {
			table, err := outbox.ParseTable(name)
			switch e := c.entry(table); {
			case err != nil || e.OID == 0:
			case e.Age < c.CommentAge:
				id.Members[name] = 0
			default: // the comment may have been rewritten or restored after the table came back
				id.Members[name] = e.OID
				// A table that was added after the publication's last change either joined later, as the record would
				// show, or has left and returned.
				mayHaveReturned := e.Age < c.Age && !m.joinedLater(name)
				id.Unproven = id.Unproven || mayHaveReturned
			}
		}
		m.Slots[slot] = b
	}
}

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
