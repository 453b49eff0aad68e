package fit

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// partitioningSQL returns the columns of all range and list keys, which pg_depend has even inside expressions; a
// default partition; and the list partition for the key's default value, where new rows land.
const partitioningSQL = `
	WITH keys AS (SELECT k.* FROM pg_partition_tree($1::oid) t JOIN pg_partitioned_table k ON k.partrelid = t.relid)
	SELECT ARRAY(SELECT DISTINCT a.attname::text FROM keys k
			JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.objid = k.partrelid AND d.refobjid = k.partrelid AND d.deptype = 'i'
			JOIN pg_attribute a ON a.attrelid = k.partrelid AND a.attnum = d.objsubid WHERE k.partstrat <> 'h' ORDER BY 1),
		coalesce((SELECT min(partdefid::regclass::text) FROM keys WHERE partdefid <> 0), ''),
		(SELECT ARRAY[n.nspname, c.relname]::text[] FROM keys k
			JOIN pg_inherits i ON i.inhparent = k.partrelid JOIN pg_class c ON c.oid = i.inhrelid JOIN pg_namespace n ON n.oid = c.relnamespace
			LEFT JOIN pg_attrdef d ON d.adrelid = k.partrelid AND d.adnum = k.partattrs[0]
			WHERE k.partrelid = $1::oid AND pg_get_expr(c.relpartbound, c.oid) =
				format('FOR VALUES IN (%s)', coalesce(split_part(pg_get_expr(d.adbin, d.adrelid), '::', 1), 'NULL')))`

// moves warns of partitioning that makes rows move between partitions: a key that an UPDATE may change, or a default
// partition. The WAL has a move as a delete and an insert, exactly like an event that is inserted again on purpose.
func (r *Report) moves(ctx context.Context, conn *pgx.Conn, cfg slot.Config, t *slot.Table) {
	if t.Kind != "p" {
		return
	}
	// keys are the columns of the range and list keys. entry has the schema and the name of the list partition in which
	// new rows land, or is nil.
	var keys, entry []string
	var fallback string // a default partition, or ""
	err := brief(ctx, conn, func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, partitioningSQL, pgx.QueryExecModeExec, t.OID).Scan(&keys, &fallback, &entry)
	})
	keys = slices.DeleteFunc(keys, func(key string) bool { // the parts of an event do not change
		return slices.ContainsFunc(outbox.Parts(), func(part string) bool { return r.Layout.Column(part) == key })
	})
	const effect = "relay cannot tell that from an INSERT, and sends the event again with the same id"
	switch {
	case err != nil:
		r.Findings.Unknown("partitions", "not checked: %s", err)
	case len(keys) > 0:
		fix := "stop such updates, or let consumers deduplicate by id"
		if entry != nil && r.Fresh && len(cfg.Tables) == 1 {
			cfg.Tables = []outbox.Table{{Schema: entry[0], Name: entry[1]}}
			fix = cfg.Command("relay doctor") + "  # if all new rows land there; rows that leave it cannot be repaired"
			r.entry = fix
		}
		r.Findings.Add(finding.Warn, "partitions", finding.RowsMove, fix, "an UPDATE of %s can move a row to another partition of %s: %s",
			strings.Join(keys, " or "), t.Name, effect)
	case fallback != "":
		r.Findings.Add(finding.Warn, "partitions", finding.RowsMove, "move delivered rows into a standalone table, and then attach it",
			"a row may be moved out of the default partition %s, as pg_partman does: %s", fallback, effect)
	}
}
