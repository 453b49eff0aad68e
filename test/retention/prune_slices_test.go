package retention

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/retention"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// Ten times the table and the ledger cost no more, although an old row has no evidence and must stay.
func TestPruneReadsOnlyWhatHasExpired(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	const old, ownBlocks = 700, 100
	s := fixture.NewScene(t, harness.Config{Postgres: harness.OwnPostgres(t, nil), DDL: []string{ // other tests would hold the slot's xmin back
		`CREATE TABLE outbox (id uuid PRIMARY KEY, ` + fixture.PaddedColumns + `) WITH (autovacuum_enabled = false)`, fixture.IndexOnTime,
	}})
	s.CreatedAt = "now() - interval '72 h'"
	s.WriteUnpublished(1)
	s.CreatedAt = fixture.TwoDaysAgo
	s.Deliver(old, fixture.NoAudit)
	s.Stop()
	s.CreatedAt = "now()"
	cfg := retention.Config{
		Slot:      slot.Config{Slot: s.Slot, Publication: s.Publication, Tables: []outbox.Table{{Schema: "public", Name: "outbox"}}},
		OlderThan: 24 * time.Hour, DryRun: true, NATS: s.NC, Stream: s.StreamName, Memo: &retention.Memo{},
	}
	pass := func() {
		conn := harness.Connect(t, s.World)
		steps := 0
		cfg.Progress = func() { steps++ }
		result, err := retention.Prune(t.Context(), conn, cfg)
		if steps == 0 { // the slices of a partition delete nothing either, and can take hours
			t.Error("a pass that only compares has reported no progress")
		}
		if err != nil || result.Rows != old || result.Missing != 1 || result.Unknown != 0 {
			t.Fatalf("got %+v and %v, want %d rows that may go and a missing one", result, err, old)
		}
		s.Must(conn.Close(t.Context()))
	}
	s.AwaitNoRowPending(func() { skipWAL(s) })
	pass() // only this one reads the whole ledger
	cost := func(rows, segments int) (table, receipts int) {
		s.Write(rows)
		s.AddSegments(segments, time.Hour)
		skipWAL(s)
		blocks := blocksDuring(s, pass, "outbox", "ledger")
		t.Logf("%d blocks of the table, %d of the ledger", blocks[0], blocks[1])
		return blocks[0], blocks[1]
	}
	_, smallLedger := cost(old, 20)
	table, largeLedger := cost(19*old, 180)
	// The list of segments is read whole, at about two accesses each. Their entries take a dozen blocks each.
	if table < ownBlocks || table > 3*ownBlocks || largeLedger > smallLedger+5*180 {
		t.Errorf("%d blocks for rows that have %d, and %d of the ledger after %d", table, ownBlocks, largeLedger, smallLedger)
	}

	s.Expect(0, fixture.Reply{"accepted": 1}, "accept", "--yes", "--only", fixture.WhereEvent("=", 1)) // the memo must not hide new evidence
	skipWAL(s)
	if result, err := retention.Prune(t.Context(), harness.Connect(t, s.World), cfg); err != nil || result.Rows != old+1 {
		t.Errorf("got %+v and %v, want the accepted row to go too", result, err)
	}
}

// An update has moved two rows away from the time of their segment, and only one of them was delivered.
func TestPruneFindsReceiptsAnywhere(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.WriteUnpublished(1)
	s.Deliver(1, fixture.NoAudit)
	s.Stop()
	s.AddSegments(20, time.Hour)
	s.Exec(`UPDATE outbox SET created_at = ` + fixture.TwoDaysAgo)
	s.Run(fixture.NoAudit)
	s.Expect(0, fixture.Reply{"rows": 1, "rows_missing": 1, "rows_unknown": 0}, "outbox", "prune", fixture.PruneAge)
	fixture.ExpectKept(t, s.World, fixture.EventID(1))
}

// The ledger is too large to be read whole, and the receipt of each new row is far from that of the old one with its id.
func TestPruneLooksNamesakesUp(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	const young = 7000
	partitioned := []string{
		`CREATE TABLE outbox (id uuid, ` + fixture.PaddedColumns + `, PRIMARY KEY (id, created_at)) PARTITION BY HASH (created_at)`, fixture.IndexOnTime,
		`CREATE TABLE outbox_0 PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 0) WITH (autovacuum_enabled = false)`,
		`CREATE TABLE outbox_1 PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 1) WITH (autovacuum_enabled = false)`,
	}
	several := []string{
		`CREATE TABLE outbox (id uuid PRIMARY KEY, ` + fixture.PaddedColumns + `) WITH (autovacuum_enabled = false)`, fixture.IndexOnTime,
		`CREATE TABLE outbox_text (id text PRIMARY KEY, ` + fixture.PaddedColumns + `)`, `CREATE INDEX ON outbox_text (created_at)`,
	}
	for name, c := range map[string]struct {
		harness.Config
		second string // the table of the namesakes
	}{
		"partitions": {harness.Config{DDL: partitioned}, "outbox"},
		"tables":     {harness.Config{DDL: several, Flags: []string{"--table=outbox_text"}}, "outbox_text"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fixture.NewScene(t, c.Config)
			const insert = ` (id, topic, payload, created_at) VALUES ($1, 'a', '"again"', now())`
			old := 3
			s.CreatedAt = fixture.TwoDaysAgo
			s.Deliver(old, fixture.NoAudit)
			if c.second != "outbox" { // an id that no other table can hold
				s.Exec(`INSERT INTO outbox_text (id, topic, payload, created_at) VALUES ('it''s', 'a', '1', ` + fixture.TwoDaysAgo + `)`)
				old++
			}
			s.WaitCount(old)
			s.WaitRecorded()
			s.Stop()
			s.AddSegments(20, 12*time.Hour)
			s.AwaitAge(200 * time.Millisecond) // the duplicate window
			s.Exec(`INSERT INTO `+c.second+insert, fixture.EventID(1))
			s.Run(fixture.NoAudit)
			s.WaitCount(old + 1)
			s.WaitRecorded()
			s.Stop()
			s.AddSegments(1, 12*time.Hour)
			s.Exec(`INSERT INTO `+c.second+insert, fixture.EventID(2))
			s.CreatedAt = "now()"
			s.Write(young)
			skipWAL(s) // none of these is delivered

			blocks := blocksDuring(s, func() { s.Expect(0, fixture.Reply{"rows": old - 1}, "outbox", "prune", fixture.PruneAge, "--wait=0s") }, "outbox%")
			if left := s.Text(`SELECT string_agg(id::text, ' ') FROM outbox WHERE created_at < now() - interval '24 h'`); left != fixture.EventID(2) {
				t.Errorf("%s are left, want only the row whose namesake is undelivered", left)
			}
			if blocks[0] > young/7/4 {
				t.Errorf("%d blocks were read, and the new rows have %d", blocks[0], young/7)
			}
		})
	}
}

// The oldest row must stay, and a lock stops the pass in its second slice.
func TestPruneDeletesAsItGoes(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const rest = 100
	s := fixture.NewScene(t, harness.Config{})
	s.CreatedAt = fixture.TwoDaysAgo + " + i * interval '1 ms'"
	s.WriteUnpublished(1)
	s.Deliver(rowset.SliceRows+rest-1, fixture.NoAudit)
	s.Expect(0, fixture.Reply{"rows": s.Written - 1, "rows_missing": 1}, "outbox", "prune", fixture.PruneAge, "--dry-run")

	s.Exec(`BEGIN; SELECT FROM outbox WHERE id = '` + fixture.EventID(s.Written) + `' FOR UPDATE`)
	s.Expect(1, fixture.Reply{"rows": rowset.SliceRows - 1, "rows_missing": 1}, "outbox", "prune", fixture.PruneAge)
	s.Exec(`ROLLBACK`)
	s.Expect(0, fixture.Reply{"rows": rest, "rows_missing": 1}, "outbox", "prune", fixture.PruneAge)
	fixture.ExpectKept(t, s.World, fixture.EventID(1))
}
