package slot

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// It runs alone: a slot that another test makes at the same moment would keep catalog_xmin low.
func TestInspectEmptyAndWhole(t *testing.T) {
	b := slotDatabaseAt(t, sandbox.Database(t))
	s := b.inspect()
	if s.Slot != nil || s.Publication != nil || s.Tables != nil {
		t.Errorf("something in an empty database: %+v", s)
	}
	if s.SystemID == "" || s.FlushLSN == nil || s.ServerVersion < 140000 || s.WALLevel != "logical" || s.Database == "" ||
		!s.CanReplicate || s.MaxSlots == 0 || s.At.IsZero() {
		t.Errorf("unknown facts: %+v", s)
	}
	b.wantFindings("!slot_missing", "!publication_missing", "!table_missing")

	b.table()
	b.create()
	b.wantFindings()
	s = b.inspect()
	if !s.Publication.OlderThanSlot || !s.Tables[0].Published || s.Publication.OtherTables != 0 {
		t.Errorf("publication %+v", s.Publication)
	}
	if s.Slot.RestartLSN == nil || s.Slot.ConfirmedFlushLSN == nil || s.Slot.CatalogXmin == nil || s.Slot.WALStatus != "reserved" ||
		s.Slot.UnconfirmedBytes == nil || *s.Slot.UnconfirmedBytes < 0 || s.Slot.Active || s.Slot.Plugin != "pgoutput" {
		t.Errorf("slot %+v", s.Slot)
	}
	if c := s.Tables[0].Column("id"); c == nil || c.Type != "uuid" || !c.NotNull || c.Generated || !s.Tables[0].HasIdentity {
		t.Errorf("table %+v", s.Tables)
	}
	if s.ServerVersion >= 170000 && (s.Slot.Failover == nil || s.Slot.Synced == nil || s.Slot.InactiveSince == nil) {
		t.Errorf("columns of 17 are not read: %+v", s.Slot)
	}
	b.insert(1)
	b.insert(1)
	if age := b.inspect().Slot.CatalogAge; age == nil || *age < 2 {
		t.Errorf("two transactions later the slot at rest is as young as before: %v", age)
	}
}

func TestRecreatedTableIsNotPublished(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	b.create()
	b.exec(`DROP TABLE outbox`)
	b.wantFindings("!table_missing")
	b.table()
	b.wantFindings("!table_not_published")

	b.exec(`ALTER PUBLICATION ` + b.cfg.Publication + ` ADD TABLE outbox`)
	b.wantFindings("slot_gap")
	b.exec(`ALTER PUBLICATION ` + b.cfg.Publication + ` DROP TABLE outbox`)
	b.wantFindings("!table_not_published")
	b.exec(`DROP PUBLICATION ` + b.cfg.Publication)
	b.wantFindings("!publication_missing")
}

func TestPublicationYoungerThanSlotIsReported(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	b.exec(`SELECT pg_create_logical_replication_slot('` + b.cfg.Slot + `', 'pgoutput')`)
	b.insert(1)
	b.wantFindings("!publication_missing")
	_, err := Create(b.ctx(), b.cc, b.cfg, CreateOptions{})
	wantUnfit(t, err, finding.PublicationMissing)
	b.exec(`CREATE PUBLICATION ` + b.cfg.Publication + ` FOR TABLE outbox WITH (publish = 'insert')`)
	b.wantFindings("slot_unmarked", "publication_maybe_younger")
}

// An idle slot holds back the catalog_xmin of new ones, as a standby with hot_standby_feedback does.
func TestMarkProvesThePublicationOlder(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	b.exec(`SELECT pg_create_logical_replication_slot('idle_' || pg_backend_pid(), 'pgoutput', true)`)
	b.create()
	if !b.inspect().Publication.OlderThanSlot {
		t.Error("the publication that Create made before the slot is not proven older")
	}
	comment := b.inspect().Publication.Comment
	b.exec(`DROP PUBLICATION `+b.cfg.Publication,
		`CREATE PUBLICATION `+b.cfg.Publication+` FOR TABLE outbox WITH (publish = 'insert')`,
		`COMMENT ON PUBLICATION `+b.cfg.Publication+` IS $$`+comment+`$$`)
	s := b.inspect()
	b.exec(s.MarkSQL(b.cfg, s.beginAt(*s.Slot.ConfirmedFlushLSN, true)))
	if b.inspect().Publication.OlderThanSlot {
		t.Error("the mark vouches for a recreated publication")
	}
}

func TestChangedOptionsDoNotMakeThePublicationYounger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	b.create()
	b.exec(`ALTER PUBLICATION ` + b.cfg.Publication + ` SET (publish = 'insert, update')`)
	b.wantFindings("publication_more_operations")
	b.exec(`ALTER PUBLICATION ` + b.cfg.Publication + ` SET (publish = 'update')`)
	b.wantFindings("!publication_without_insert", "publication_more_operations")
}

func TestPublishedDeletesAreRefusedWithoutPrimaryKey(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	b.exec(`ALTER TABLE outbox DROP CONSTRAINT outbox_pkey`, `CREATE PUBLICATION `+b.cfg.Publication+` FOR TABLE outbox`)
	created := b.create()
	if created.PublicationCreated || created.Existed {
		t.Errorf("created = %+v", created)
	}
	b.wantFindings("publication_more_operations")
	if b.inspect().Tables[0].HasIdentity {
		t.Error("a table without key has an identity")
	}
	b.insert(1)
	if _, err := b.conn.Exec(b.ctx(), `DELETE FROM outbox`); sqlState(err) != "55000" {
		t.Errorf("DELETE = %v, want the refusal that the warning speaks of", err)
	}
}

func TestOwnPublicationAllowsUpdateAndDelete(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	b.exec(`ALTER TABLE outbox DROP CONSTRAINT outbox_pkey`)
	b.create()
	b.insert(1)
	b.exec(`UPDATE outbox SET topic = 'y'`, `DELETE FROM outbox`)
	b.wantFindings()
}

const partitioned = `CREATE TABLE outbox (id uuid, topic text, payload jsonb, created_at timestamptz NOT NULL DEFAULT now(),
	PRIMARY KEY (id, created_at)) PARTITION BY RANGE (created_at)`

func TestPartitionsMustBePublishedViaTheirRoot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := slotDatabaseAt(t, sandbox.Database(t))
	b.exec(partitioned, `CREATE PUBLICATION `+b.cfg.Publication+` FOR TABLE outbox WITH (publish = 'insert')`)
	b.wantFindings("!slot_missing", "!partition_without_root") // also without any partition
	b.exec(`CREATE TABLE outbox_1 PARTITION OF outbox DEFAULT`)
	b.wantFindings("!slot_missing", "!partition_without_root")
	_, err := Create(b.ctx(), b.cc, b.cfg, CreateOptions{})
	wantUnfit(t, err, finding.PartitionWithoutRoot)

	leaf := b.cfg
	leaf.Tables = []outbox.Table{{Schema: "public", Name: "outbox_1"}}
	if s, err := Inspect(b.ctx(), b.conn, leaf); err != nil || !s.Tables[0].Published {
		t.Errorf("a partition is published under its own name: %+v, %v", s.Publication, err)
	}
	b.exec(`ALTER PUBLICATION ` + b.cfg.Publication + ` SET (publish_via_partition_root = true)`)
	b.wantFindings("!slot_missing")
	s, err := Inspect(b.ctx(), b.conn, leaf)
	if err != nil || s.Tables[0].ViaParent != "public.outbox" ||
		!slices.Contains(codes(s.Findings(leaf)), "!partition_under_parent") {
		t.Errorf("a partition under its root: %+v, %v", s.Publication, err)
	}
	b.create()
	ids := b.insert(3)
	b.exec(`ALTER TABLE outbox DETACH PARTITION outbox_1`, `CREATE TABLE outbox_2 PARTITION OF outbox DEFAULT`)
	ids = append(ids, b.insert(2)...)
	if got := b.through(); !slices.Equal(got, ids) {
		t.Errorf("through the slot: %v, want %v", got, ids)
	}
	b.wantFindings()
}

func TestNamesThatNeedQuotes(t *testing.T) {
	t.Parallel()
	b := slotDatabaseAt(t, sandbox.Database(t))
	b.cfg.Publication = `Relay-Pub's "x"`
	b.cfg.Tables[0] = outbox.Table{Schema: "My-App", Name: "Outbox"}
	b.exec(`CREATE SCHEMA "My-App"`, `CREATE SCHEMA other`, `CREATE TABLE other.outbox (id uuid, topic text, payload text)`)
	b.table()
	b.insert(1)
	first := b.create()
	if first.EarlierRows == nil || *first.EarlierRows != 1 {
		t.Errorf("created = %+v", first)
	}
	b.insert(1)
	b.exec(`INSERT INTO other.outbox VALUES (gen_random_uuid(), 'x', 'x')`)
	if got := b.through(); len(got) != 1 {
		t.Errorf("through the slot: %v", got)
	}
	if again := b.create(); !again.Existed || again.StartLSN != first.StartLSN {
		t.Errorf("again = %+v", again)
	}
	b.wantFindings()
	if err := Drop(b.ctx(), b.conn, b.cfg, DropOptions{Publication: true, Force: true}); err != nil {
		t.Error(err)
	}
	b.wantNothingLeft()
}

func TestPublicationOfOtherTablesIsReported(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	b.exec(`CREATE SCHEMA other`, `CREATE TABLE other.outbox (LIKE outbox)`,
		`CREATE PUBLICATION `+b.cfg.Publication+` FOR TABLE outbox, other.outbox WITH (publish = 'insert')`)
	b.create()
	b.wantFindings("publication_wider")
	if n := b.inspect().Publication.OtherTables; n != 1 {
		t.Errorf("%d other tables", n)
	}
	b.exec(`DROP PUBLICATION `+b.cfg.Publication,
		`CREATE PUBLICATION `+b.cfg.Publication+` FOR ALL TABLES WITH (publish = 'insert')`)
	b.wantFindings("slot_unmarked", "publication_wider", "publication_maybe_younger")
}

// A "!" marks a failure, and the other codes are warnings. A required column that is unusable fails; an optional one warns.
func TestColumnsAndFilters(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	b.create()
	if b.inspect().ServerVersion >= 150000 {
		b.exec(`ALTER PUBLICATION ` + b.cfg.Publication + ` SET TABLE outbox WHERE (topic <> 'x')`)
		b.wantFindings("!row_filter", "slot_gap")
		b.exec(`ALTER PUBLICATION ` + b.cfg.Publication + ` SET TABLE outbox (id, topic, created_at, headers, aggregate_id)`)
		b.wantFindings("!column_not_published", "column_not_published", "slot_gap")
		b.exec(`ALTER PUBLICATION ` + b.cfg.Publication + ` SET TABLE outbox`)
		b.repaired(b.inspect())
	}
	b.exec(`ALTER TABLE outbox DROP COLUMN payload`)
	b.wantFindings("!column_missing")
	b.exec(`ALTER TABLE outbox ADD payload text GENERATED ALWAYS AS (topic || '!') STORED`)
	b.wantFindings("!column_generated")
	b.exec(`ALTER TABLE outbox DROP payload, ADD payload text, DROP headers, ADD headers jsonb GENERATED ALWAYS AS ('{}') STORED`)
	b.wantFindings("column_generated")
}

func TestUnfitTables(t *testing.T) {
	t.Parallel()
	b := slotDatabaseAt(t, sandbox.Database(t))
	b.exec(`CREATE UNLOGGED TABLE outbox (id uuid, topic text, payload text)`)
	b.wantFindings("!slot_missing", "!publication_missing", "!table_unfit")
	_, err := Create(b.ctx(), b.cc, b.cfg, CreateOptions{})
	wantUnfit(t, err, finding.TableUnfit)
	b.exec(`DROP TABLE outbox`, `CREATE VIEW outbox AS SELECT 1 AS id`)
	b.wantFindings("!slot_missing", "!publication_missing", "!table_unfit")
	b.wantNothingLeft()
}

func TestForeignSlots(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	b.exec(`CREATE PUBLICATION ` + b.cfg.Publication + ` FOR TABLE outbox WITH (publish = 'insert')`)
	for _, c := range []struct {
		sql  string
		code finding.Code
	}{
		{`SELECT pg_create_physical_replication_slot($1)`, finding.SlotPhysical},
		{`SELECT pg_create_logical_replication_slot($1, 'test_decoding')`, finding.SlotWrongPlugin},
		{`SELECT pg_create_logical_replication_slot($1, 'pgoutput', false, true)`, finding.SlotTwoPhase},
		{`SELECT pg_create_logical_replication_slot($1, 'pgoutput', true)`, finding.SlotTemporary},
	} {
		if _, err := b.conn.Exec(b.ctx(), c.sql, b.cfg.Slot); err != nil {
			t.Fatal(err)
		}
		if got := b.findings(); !slices.Contains(got, "!"+string(c.code)) {
			t.Errorf("findings = %q, want %q", got, c.code)
		}
		_, err := Create(b.ctx(), b.cc, b.cfg, CreateOptions{})
		wantUnfit(t, err, c.code)
		if _, err := b.conn.Exec(b.ctx(), `SELECT pg_drop_replication_slot($1)`, b.cfg.Slot); err != nil {
			t.Fatal(err)
		}
	}
	other := newSlotDatabase(t)
	other.create()
	b.cfg.Slot = other.cfg.Slot
	b.wantFindings("!slot_wrong_database")
}

// A DROP commits while the query runs, which a transaction with an older snapshot imitates. A leader that took the
// table for unpublished would record a false gap.
func TestInspectDuringDropOfTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	b.create()
	cc := b.cc.Copy()
	cc.Tracer = &commitAfterInspection{}
	conn := connect(t, cc)
	if _, err := conn.Exec(t.Context(), `BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1`); err != nil {
		t.Fatal(err)
	}
	b.exec(`DROP TABLE outbox`)
	if s, err := Inspect(t.Context(), conn, b.cfg); err != nil || s.Unpublished(b.cfg) {
		t.Errorf("unpublished: %t, %v", s.Unpublished(b.cfg), err)
	}
}

// commitAfterInspection ends the transaction before the query that follows the first inspectSQL.
type commitAfterInspection struct{ inspected bool }

func (c *commitAfterInspection) TraceQueryStart(ctx context.Context, conn *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	if c.inspected && conn.PgConn().TxStatus() != 'I' {
		_ = conn.PgConn().Exec(ctx, "COMMIT").Close() // a failure shows in the next query
	}
	c.inspected = c.inspected || strings.Contains(q.SQL, "pg_publication_tables")
	return ctx
}

func (*commitAfterInspection) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
