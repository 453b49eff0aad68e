package slot

import (
	"slices"
	"strings"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/sqlfix"
	"github.com/relay/relay/outbox"
)

// Child is a table that inherits from an outbox table, at any depth. Its rows are rows of the outbox, but unlike a
// partition it does not join its parent's publication when it is created.
type Child struct {
	Name      outbox.Table `json:"name"`
	OID       uint32       `json:"oid"`
	Unlogged  bool         `json:"unlogged"`
	External  bool         `json:"external"` // a foreign or temporary table, which cannot be published
	Published bool         `json:"published"`
	Filtered  bool         `json:"filtered"` // by a row filter
	Late      bool         `json:"late"`     // it was not created and published in one transaction
}

// childrenOf is the document of the children of a table t, without those that are outbox tables in their own right. DDL
// leaves the catalogue row of a system column alone, so its xmin is the transaction that created the table.
const childrenOf = `(SELECT jsonb_agg(jsonb_build_object(
					'name', jsonb_build_object('schema', n.nspname, 'name', c.relname), 'oid', c.oid::bigint,
					'unlogged', c.relpersistence = 'u', 'external', c.relkind = 'f' OR c.relpersistence = 't',
					'published', l.doc IS NOT NULL, 'filtered', l.doc ->> 'rowfilter' IS NOT NULL,
					'late', EXISTS (SELECT FROM pg_publication_rel pr JOIN p ON p.oid = pr.prpubid
						JOIN pg_attribute a ON a.attrelid = pr.prrelid AND a.attname = 'ctid'
						WHERE pr.prrelid = c.oid AND NOT pr.xmin = a.xmin)) ORDER BY n.nspname, c.relname)
				FROM children JOIN pg_class c ON c.oid = children.relid JOIN pg_namespace n ON n.oid = c.relnamespace
				LEFT JOIN published l ON l.schemaname = n.nspname AND l.tablename = c.relname WHERE children.of = t.oid)`

// Parent returns the outbox table of which a relation is a partition or an inheritance child, else the zero Table.
func (s State) Parent(oid uint32) outbox.Table {
	for _, t := range s.Tables {
		if t.Member && (slices.Contains(t.Partitions, oid) || slices.ContainsFunc(t.Children, func(c Child) bool { return c.OID == oid })) {
			return t.Name
		}
	}
	return outbox.Table{}
}

// hidden reports whether the child can have rows that the slot does not send.
func (c Child) hidden() bool { return !c.Published || c.Filtered }

// unaccounted reports whether a child may have rows from before it was published that no repair has compared.
func (s State) unaccounted(cfg Config) bool {
	return slices.ContainsFunc(s.Tables, func(t Table) bool {
		return len(t.Children) > 0 && slices.ContainsFunc(t.Children, s.serves(cfg).unaccounted)
	})
}

// unaccounted reports whether a child was published after its creation, and is not recorded yet. Only a repair or a new
// slot records such a child.
func (r Relations) unaccounted(c Child) bool { return c.Late && !r.hasOID(c.OID) }

// children reports the inheritance children of a published table whose rows the slot does not send, or did not send at
// first. alter begins an ALTER PUBLICATION, and publication is the publication in a message.
func (j *judge) children(alter, publication string) {
	if len(j.Table.Children) == 0 {
		return
	}
	var hidden, late []outbox.Table
	var fix []string
	served := j.serves(j.cfg)
	for _, c := range j.Table.Children {
		switch {
		case c.External:
			j.Add(finding.Fail, "children", finding.ChildNotPublished, "move its rows into a regular table, and detach it with NO INHERIT",
				"%s inherits from %s%s, and is a foreign or temporary table: its rows are never in the WAL", c.Name, j.cfg.Table, j.on)
		case c.hidden():
			hidden = append(hidden, c.Name)
			fix = append(fix, j.publishChild(alter, c))
		case j.Slot != nil && served.unaccounted(c):
			late = append(late, c.Name)
		}
	}
	if len(hidden) > 0 {
		j.Add(finding.Fail, "children", finding.ChildNotPublished, strings.Join(append(fix, j.cfg.repair()), "\n"),
			"%s does not publish all rows of these inheritance children of %s: %s", publication, j.cfg.Table, join(hidden))
	}
	if len(late) > 0 {
		j.Add(finding.Warn, "children", finding.SlotGap, j.cfg.repair(),
			"%s got these inheritance children of %s after they were created, so their first rows may be missing in the stream: %s",
			publication, j.cfg.Table, join(late))
	}
}

// publishChild returns the statements that publish all rows of an inheritance child. alter begins an ALTER PUBLICATION.
// Their lock waits for running writers, so that each row is either published or visible to the repair that follows.
func (j *judge) publishChild(alter string, c Child) string {
	table := " TABLE ONLY " + c.Name.SQL()
	var publish []string
	if c.Filtered { // the child is added again, without its row filter
		publish = append(publish, alter+" DROP"+table+";")
	}
	if !j.Publication.AllTables {
		publish = append(publish, alter+" ADD"+table+";")
	}
	if c.Unlogged { // SET LOGGED takes a stronger lock itself
		steps := append([]string{"ALTER" + table + " SET LOGGED;"}, publish...)
		return sqlfix.Noted(sqlfix.Locking(steps...), sqlfix.Rewrites)
	}
	steps := append([]string{"LOCK" + table + " IN SHARE MODE;"}, publish...)
	return sqlfix.Locking(steps...)
}
