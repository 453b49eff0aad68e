package checkup

import (
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/sqlfix"
	"github.com/relay/relay/outbox"
)

// foreignKey refers to an outbox table, or to one of its partitions.
type foreignKey struct {
	Name    string       `json:"name"`
	Table   outbox.Table `json:"table"`   // that has the key
	Deletes bool         `json:"deletes"` // ON DELETE CASCADE
	Clears  bool         `json:"clears"`  // ON DELETE SET NULL or SET DEFAULT, and a column may be NULL
}

// foreignKeysSQL is the expression for the foreign keys that refer to the table t. It omits the copies that PostgreSQL
// makes of a key for each partition, and reads only the system catalog, so it waits for no lock.
const foreignKeysSQL = `(SELECT jsonb_agg(jsonb_build_object('name', k.conname,
			'table', jsonb_build_object('schema', n.nspname, 'name', c.relname), 'deletes', k.confdeltype = 'c',
			'clears', k.confdeltype IN ('n', 'd') AND EXISTS (SELECT FROM pg_attribute
				WHERE attrelid = k.conrelid AND attnum = ANY (k.conkey) AND NOT attnotnull)) ORDER BY k.oid)
		FROM t, pg_constraint k JOIN pg_class c ON c.oid = k.conrelid JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE k.contype = 'f' AND k.conparentid = 0
			AND (k.confrelid = t.oid OR k.confrelid IN (SELECT inhrelid FROM pg_inherits WHERE inhparent = t.oid)))`

// harm says what the key does to retention, "" if nothing. PostgreSQL detaches no partition to which a row refers,
// whatever the key's action.
func (k foreignKey) harm(partitioned bool) string {
	switch {
	case k.Deletes && partitioned:
		return "deletes the referring rows, too, or cannot drop their partition"
	case k.Deletes:
		return "deletes the referring rows, too"
	case k.Clears && !partitioned:
		return ""
	}
	return "stops at the first old row to which a row refers"
}

// judgeReferences warns of the foreign keys that do not go with retention, also before that is turned on.
func (f checklistFacts) judgeReferences() (l finding.List) {
	var o obstacles
	for cfg, one := range f.eachTable {
		for _, key := range one.ForeignKeys {
			harm := key.harm(one.Partitioned)
			if harm == "" {
				continue
			}
			drop := "ALTER TABLE " + key.Table.SQL() + " DROP CONSTRAINT " + pgx.Identifier{key.Name}.Sanitize() + ";"
			o.add(sqlfix.Noted(sqlfix.Locking(drop), "as the owner of that table"),
				"foreign key %s of %s refers to %s, so retention %s", key.Name, key.Table, cfg.Table, harm)
		}
	}
	if !o.none() {
		l.Add(finding.Warn, "foreign_keys", finding.TableReferenced, "unless that is intended, drop the key:\n"+o.fix(), "%s", o.text())
	}
	return l
}
