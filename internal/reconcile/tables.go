package reconcile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// Table is a relation whose rows are compared.
type Table struct {
	slot.Config              // Config.Table is the outbox table
	Catalog     *slot.Table  // of the outbox table
	From        outbox.Table // the relation that is read
	// Created is an SQL expression of type timestamptz for a row's age, "" if the table has no such column.
	Created  string
	Zoneless bool // the column has no time zone, and is read as UTC

	Heaps    []Heap
	joined   uint32 // the transaction that put the table into the publication; 0 if not known
	baseline bool   // the ledger has all rows from before relay served the table
	derived  bool   // a row that was read has a UUID that is not random
	served   int64  // since when, by the publication's comment, in Unix microseconds; 0 if not known
}

// Heap is a table, a partition or an inheritance child.
type Heap struct {
	OID    uint32
	Name   outbox.Table
	File   uint32 // relfilenode: a rewrite changes it, and moves every row
	Blocks int64
}

// Skipped is a table that was not compared.
type Skipped struct {
	Text, Fix string
	Served    bool // the slot delivers the table
	Rows      bool // it has rows, or may have
}

// TableOf returns the table of one step of slot.State.Each.
func TableOf(cfg slot.Config, s slot.State) Table {
	t := Table{Config: cfg, Catalog: s.Table, From: cfg.Table}
	if s.Table != nil {
		created := s.Table.Column(cfg.Layout.Column(outbox.ColumnCreatedAt))
		t.Created, t.Zoneless = created.Instant(), created.Zoneless()
	}
	if s.Publication != nil {
		if since, noted := s.Publication.Mark().Tables[cfg.Table.String()]; noted {
			t.served = since.UnixMicro()
		}
	}
	return t
}

// NumericID reports whether the id column is a number.
func (t Table) NumericID() bool {
	id := t.Catalog.Column(t.Layout.Column(outbox.ColumnID))
	return id != nil && slices.Contains([]string{"smallint", "integer", "bigint", "numeric"}, cmp.Or(id.Base, id.Type))
}

// Readable returns the tables of a slot, or the reason why this role cannot read them as outbox tables. Tables under row
// level security, and tables that do not exist, are skipped.
func Readable(ctx context.Context, conn *pgx.Conn, cfg slot.Config, s slot.State) (tables []Table, skipped []Skipped, err error) {
	found := slices.DeleteFunc(s.Bearable(cfg, s.Findings(cfg)), func(f finding.Finding) bool {
		return f.Level != finding.Fail && f.Code != finding.SlotUnfinished
	})
	err = Failed(append(found, s.JudgeRights(cfg)...), finding.InRecovery,
		finding.TableMissing, finding.TableUnfit, finding.TableNotReadable, finding.ColumnMissing, finding.ColumnType, finding.IDNotUUID,
		finding.SlotPhysical, finding.SlotWrongPlugin, finding.SlotWrongDatabase, finding.SlotUnfinished)
	if err != nil {
		return nil, nil, err
	}
	for cfg, s := range s.Each(cfg) {
		if s.Table == nil {
			skipped = append(skipped, Skipped{Text: fmt.Sprintf("what became of the events of %s: the table does not exist", cfg.Table)})
			continue
		}
		t := TableOf(cfg, s)
		err := conn.QueryRow(ctx, `SELECT coalesce((SELECT coalesce(r.xmin, p.xmin) FROM pg_publication p
			LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = $1::oid WHERE p.pubname = $2), '0')`,
			pgx.QueryExecModeExec, s.Table.OID, cfg.Publication).Scan(&t.joined)
		switch {
		case err != nil:
			return nil, nil, fmt.Errorf("inspect table %s: %w", cfg.Table, err)
		case s.Table.Rights.RowSecurity:
			skipped = append(skipped, RowSecurity(cfg.Table, s.Role))
		default:
			tables = append(tables, t)
		}
	}
	return tables, skipped, nil
}

// RowSecurity describes a table whose policies apply to a role.
func RowSecurity(table outbox.Table, role string) Skipped {
	return Skipped{
		Text: fmt.Sprintf("row level security hides rows of %s from role %s", table, role), Served: true, Rows: true,
		Fix: "ALTER ROLE " + pgx.Identifier{role}.Sanitize() + " BYPASSRLS;  -- as a superuser",
	}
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

// Failed returns an error if one of the codes was found, at any level.
func Failed(found finding.List, codes ...finding.Code) error {
	var l finding.List
	for _, f := range found {
		if slices.Contains(codes, f.Code) {
			f.Level = finding.Fail
			l = append(l, f)
		}
	}
	return l.Err()
}

func (c *Comparison) findTables(ctx context.Context) (err error) {
	if c.Tables, c.Skipped, err = Readable(ctx, c.conn, c.Slot, c.State); err != nil {
		return err
	}
	if err := Hidden(c.Skipped); err != nil && !c.SkipHidden {
		return err
	}
	for _, extra := range c.Extra {
		if i := slices.IndexFunc(c.Tables, func(t Table) bool { return t.Table == extra.Table }); i >= 0 {
			extra.joined = c.Tables[i].joined
		}
		c.Tables = append(c.Tables, extra)
	}
	if c.Depth == Everything {
		c.skipUnpublished(ctx)
	}
	return nil
}

// skipUnpublished notes the outbox tables that a pattern matches and the publication lacks.
func (c *Comparison) skipUnpublished(ctx context.Context) {
	for _, t := range c.State.Tables {
		compared := slices.ContainsFunc(c.Tables, func(u Table) bool { return u.Table == t.Name })
		if compared || t.Member || slices.ContainsFunc(c.Slot.Layout.Required(), func(name string) bool { return t.Column(name) == nil }) {
			continue
		}
		s := Skipped{Text: fmt.Sprintf("table %s is not in the publication, and was not compared", t.Name), Fix: "relay slot create"}
		err := c.conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM "+t.Name.SQL()+")").Scan(&s.Rows)
		s.Rows = s.Rows || err != nil
		c.Skipped = append(c.Skipped, s)
	}
}

// treeSQL lists the relation $1 and all that inherit from it.
const treeSQL = `WITH RECURSIVE tree (relid) AS (
	SELECT $1::text::regclass::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = relid WHERE NOT inhdetachpending) `

// FindHeaps fills in Heaps.
func (t *Table) FindHeaps(ctx context.Context, conn *pgx.Conn) (err error) {
	rows, _ := conn.Query(ctx, treeSQL+`SELECT c.oid, n.nspname::text, c.relname::text, c.relfilenode,
		coalesce(pg_relation_size(c.oid), 0) / current_setting('block_size')::int
		FROM tree JOIN pg_class c ON c.oid = relid JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind = 'r'`,
		pgx.QueryExecModeExec, t.From.SQL())
	t.Heaps, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (h Heap, err error) {
		err = row.Scan(&h.OID, &h.Name.Schema, &h.Name.Name, &h.File, &h.Blocks)
		return h, err
	})
	return err
}

// Activity returns a text that changes when rows of the table change, without reading it. PostgreSQL reports its counters
// with a delay of seconds. Without track_counts any WAL counts.
func (t *Table) Activity(ctx context.Context, conn *pgx.Conn) (text string, err error) {
	err = conn.QueryRow(ctx, treeSQL+`SELECT md5(concat(pg_postmaster_start_time(),
		CASE WHEN NOT current_setting('track_counts')::bool THEN pg_current_wal_insert_lsn() END,
		string_agg(concat_ws(' ', pg_relation_filenode(relid), pg_relation_size(relid), pg_stat_get_tuples_inserted(relid),
			pg_stat_get_tuples_updated(relid), pg_stat_get_tuples_deleted(relid)), ',' ORDER BY relid))) FROM tree`,
		t.From.SQL()).Scan(&text)
	return text, err
}

// Detaching begins the comment of a partition while retention removes it.
const Detaching = "relay: detached from the outbox, to be dropped"

// HasDetaching reports whether a partition is on its way out of one of the tables, from where retention may bring it back. No
// query on the table sees its rows meanwhile.
func HasDetaching(ctx context.Context, conn *pgx.Conn, tables []Table) (bool, error) {
	for i := range tables {
		if has, err := tables[i].hasDetaching(ctx, conn); has || err != nil {
			return has, err
		}
	}
	return false, nil
}

// hasDetaching ignores the comment of a partition that somebody has attached again or renamed, as retention does.
func (t *Table) hasDetaching(ctx context.Context, conn *pgx.Conn) (has bool, err error) {
	if t.Catalog.Kind != "p" {
		return false, nil
	}
	err = conn.QueryRow(ctx, treeSQL+`SELECT EXISTS (SELECT FROM pg_inherits JOIN tree ON inhparent = relid WHERE inhdetachpending)
		OR EXISTS (SELECT FROM pg_description d JOIN pg_class c ON c.oid = d.objoid
			WHERE d.classoid = 'pg_class'::regclass AND NOT c.relispartition AND d.description = $2::text || c.relname)`,
		t.From.SQL(), Detaching+": "+t.Table.String()+" ").Scan(&has)
	return has, err
}
