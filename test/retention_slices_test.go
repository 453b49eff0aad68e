package test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/retention"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/harness"
)

// addSegments seals the ledger's tail, and adds segments for rows that were created some hours ago and are gone.
func (s *scene) addSegments(n int, age time.Duration) {
	s.t.Helper()
	ctx, l := s.t.Context(), ledger.Ledger{Conn: s.Conn, Slot: s.Slot}
	s.Exec(`ALTER TABLE relay_state.ledger SET (autovacuum_enabled = false, toast.autovacuum_enabled = false)`)
	seal := func() {
		index, err := l.Index(ctx)
		s.must(err)
		segment := ledger.Segment{After: index.Tail().After}
		s.must(l.Read(ctx, index.Tail(), nil, func(c *ledger.Chunk) error {
			segment.Through, segment.Created = max(segment.Through, c.ID), segment.Created.Union(c.Created)
			if c.Stream != 0 {
				segment.Stream, segment.Range = c.Stream, segment.With(c.First).With(c.Last)
			}
			return nil
		}))
		stored, err := json.Marshal(segment)
		s.must(err)
		_, err = s.Conn.Exec(ctx, `INSERT INTO relay_state.ledger (slot, id, version, acked, stream, first_seq, last_seq, baseline, entries)
			SELECT $1, $2::bigint, 2, false, 0, 0, 0, '', $3 WHERE $2::bigint < 0`, s.Slot, -segment.Through, stored)
		s.must(err)
	}
	var chunk ledger.Chunk
	for range 2000 {
		chunk.Add(ledger.Entry{Kind: ledger.Accepted}, time.Now().Add(-age).UnixMicro())
	}
	for seal(); n > 0; n-- {
		s.must(l.Write(ctx, chunk))
		seal()
	}
}

// Ten times the table and the ledger cost no more, although an old row has no evidence and must stay.
func TestPruneReadsOnlyWhatHasExpired(t *testing.T) {
	t.Parallel()
	const old, ownBlocks = 700, 100
	s := newScene(t, harness.Config{Postgres: ownPostgres(t, nil), DDL: []string{ // other tests would hold the slot's xmin back
		`CREATE TABLE outbox (id uuid PRIMARY KEY, ` + paddedColumns + `) WITH (autovacuum_enabled = false)`, indexOnTime,
	}})
	s.createdAt = "now() - interval '72 h'"
	s.writeUnpublished(1)
	s.createdAt = twoDaysAgo
	s.deliver(old, noAudit)
	s.stop()
	s.createdAt = "now()"
	cfg := retention.Config{
		Slot:      slot.Config{Slot: s.Slot, Publication: s.Publication, Tables: []outbox.Table{{Schema: "public", Name: "outbox"}}},
		OlderThan: 24 * time.Hour, DryRun: true, NATS: s.NC, Stream: s.StreamName, Memo: &retention.Memo{},
	}
	pass := func() {
		conn := connect(t, s.World)
		steps := 0
		cfg.Progress = func() { steps++ }
		result, err := retention.Prune(t.Context(), conn, cfg)
		if steps == 0 { // the slices of a partition delete nothing either, and can take hours
			t.Error("a pass that only compares has reported no progress")
		}
		if err != nil || result.Rows != old || result.Missing != 1 || result.Unknown != 0 {
			t.Fatalf("got %+v and %v, want %d rows that may go and a missing one", result, err, old)
		}
		s.must(conn.Close(t.Context()))
	}
	s.awaitNoRowPending(s.skipWAL)
	pass() // only this one reads the whole ledger
	cost := func(rows, segments int) (table, receipts int) {
		s.write(rows)
		s.addSegments(segments, time.Hour)
		s.skipWAL()
		blocks := s.blocksDuring(pass, "outbox", "ledger")
		t.Logf("%d blocks of the table, %d of the ledger", blocks[0], blocks[1])
		return blocks[0], blocks[1]
	}
	_, smallLedger := cost(old, 20)
	table, largeLedger := cost(19*old, 180)
	// The list of segments is read whole, at about two accesses each. Their entries take a dozen blocks each.
	if table < ownBlocks || table > 3*ownBlocks || largeLedger > smallLedger+5*180 {
		t.Errorf("%d blocks for rows that have %d, and %d of the ledger after %d", table, ownBlocks, largeLedger, smallLedger)
	}

	s.expect(0, reply{"accepted": 1}, "accept", "--yes", "--only", whereEvent("=", 1)) // the memo must not hide new evidence
	s.skipWAL()
	if result, err := retention.Prune(t.Context(), connect(t, s.World), cfg); err != nil || result.Rows != old+1 {
		t.Errorf("got %+v and %v, want the accepted row to go too", result, err)
	}
}

// An update has moved two rows away from the time of their segment, and only one of them was delivered.
func TestPruneFindsReceiptsAnywhere(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{})
	s.writeUnpublished(1)
	s.deliver(1, noAudit)
	s.stop()
	s.addSegments(20, time.Hour)
	s.Exec(`UPDATE outbox SET created_at = ` + twoDaysAgo)
	s.run(noAudit)
	s.expect(0, reply{"rows": 1, "rows_missing": 1, "rows_unknown": 0}, "outbox", "prune", pruneAge)
	expectKept(t, s.World, eventID(1))
}

// The ledger is too large to be read whole, and the receipt of each new row is far from that of the old one with its id.
func TestPruneLooksNamesakesUp(t *testing.T) {
	t.Parallel()
	const young = 7000
	partitioned := []string{
		`CREATE TABLE outbox (id uuid, ` + paddedColumns + `, PRIMARY KEY (id, created_at)) PARTITION BY HASH (created_at)`, indexOnTime,
		`CREATE TABLE outbox_0 PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 0) WITH (autovacuum_enabled = false)`,
		`CREATE TABLE outbox_1 PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 1) WITH (autovacuum_enabled = false)`,
	}
	several := []string{
		`CREATE TABLE outbox (id uuid PRIMARY KEY, ` + paddedColumns + `) WITH (autovacuum_enabled = false)`, indexOnTime,
		`CREATE TABLE outbox_text (id text PRIMARY KEY, ` + paddedColumns + `)`, `CREATE INDEX ON outbox_text (created_at)`,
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
			s := newScene(t, c.Config)
			const insert = ` (id, topic, payload, created_at) VALUES ($1, 'a', '"again"', now())`
			old := 3
			s.createdAt = twoDaysAgo
			s.deliver(old, noAudit)
			if c.second != "outbox" { // an id that no other table can hold
				s.Exec(`INSERT INTO outbox_text (id, topic, payload, created_at) VALUES ('it''s', 'a', '1', ` + twoDaysAgo + `)`)
				old++
			}
			s.WaitCount(old)
			s.WaitRecorded()
			s.stop()
			s.addSegments(20, 12*time.Hour)
			s.awaitAge(200 * time.Millisecond) // the duplicate window
			s.Exec(`INSERT INTO `+c.second+insert, eventID(1))
			s.run(noAudit)
			s.WaitCount(old + 1)
			s.WaitRecorded()
			s.stop()
			s.addSegments(1, 12*time.Hour)
			s.Exec(`INSERT INTO `+c.second+insert, eventID(2))
			s.createdAt = "now()"
			s.write(young)
			s.skipWAL() // none of these is delivered

			blocks := s.blocksDuring(func() { s.expect(0, reply{"rows": old - 1}, "outbox", "prune", pruneAge, "--wait=0s") }, "outbox%")
			if left := s.text(`SELECT string_agg(id::text, ' ') FROM outbox WHERE created_at < now() - interval '24 h'`); left != eventID(2) {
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
	s := newScene(t, harness.Config{})
	s.createdAt = twoDaysAgo + " + i * interval '1 ms'"
	s.writeUnpublished(1)
	s.deliver(rowset.SliceRows+rest-1, noAudit)
	s.expect(0, reply{"rows": s.written - 1, "rows_missing": 1}, "outbox", "prune", pruneAge, "--dry-run")

	s.Exec(`BEGIN; SELECT FROM outbox WHERE id = '` + eventID(s.written) + `' FOR UPDATE`)
	s.expect(1, reply{"rows": rowset.SliceRows - 1, "rows_missing": 1}, "outbox", "prune", pruneAge)
	s.Exec(`ROLLBACK`)
	s.expect(0, reply{"rows": rest, "rows_missing": 1}, "outbox", "prune", pruneAge)
	expectKept(t, s.World, eventID(1))
}
