package checkup

import (
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/sqlfix"
)

// harm says what the key does to retention, "" if nothing. PostgreSQL detaches no partition to which a row refers,
// whatever the key's action.
func (k foreignKey) harm(dropsPartitions bool) string {
	switch {
	case k.Deletes && dropsPartitions:
		return "deletes the referring rows, too, or cannot drop their partition"
	case k.Deletes:
		return "deletes the referring rows, too"
	case k.Clears && !dropsPartitions:
		return ""
	}
	return "stops at the first old row to which a row refers"
}

// judgeReferences warns of the foreign keys that do not go with retention, also before that is turned on.
func (f checklistFacts) judgeReferences() (l finding.List) {
	var o obstacles
	for cfg, one := range f.eachTable {
		for _, key := range one.ForeignKeys {
			harm := key.harm(one.DropsPartitions)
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
