package test

import (
	"strconv"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// largeScene has delivered old events whose rows take a block each, which makes the table too large to be simply read.
func largeScene(t *testing.T, ddl ...string) *scene {
	t.Helper()
	s := newScene(t, harness.Config{DDL: append([]string{
		`CREATE TABLE outbox (id uuid, topic text, payload jsonb, created_at timestamptz, filler text DEFAULT repeat('x', 800))
			WITH (fillfactor = 10, autovacuum_enabled = false)`,
	}, ddl...)})
	s.createdAt = "now() - interval '2 h'"
	s.deliver(largeRows, noAudit)
	s.stop()
	s.createdAt = "now()"
	return s
}

const (
	fullRows  = 32_000 // of a block each: just over the size at which a repair takes the short path
	fastSweep = "--audit-sweep-rate=10GB"
	slowSweep = "--audit-sweep-rate=100kB" // a leader gets through one slice
	longAgo   = "now() - interval '1 h'"

	position = `(SELECT value FROM relay_state.slots WHERE section = 'position')`
	hasPoint = `EXISTS (SELECT FROM relay_state.slots WHERE section = 'horizon' AND (value -> 'point' ->> 'sequence')::int >= $1)`
	hasDuty  = `EXISTS (SELECT FROM relay_state.slots WHERE section = 'duty' AND value ->> 'since' <> '0')`

	hasBackdating = `EXISTS (SELECT FROM relay_state.slots WHERE section = 'horizon' AND (value -> 'point' ->> 'backdating_ns')::bigint > 3e12)`
)

// fullScene has a server of its own, since a new slot waits for the transactions of all databases, and a swept table of old rows.
func fullScene(t *testing.T) (*scene, *sandbox.Postgres) {
	t.Helper()
	pg := ownPostgres(t, nil)
	s := newScene(t, harness.Config{Postgres: pg, DDL: []string{
		`CREATE TABLE outbox (id uuid PRIMARY KEY, topic text, payload jsonb, created_at timestamptz, filler text DEFAULT repeat('x', 800))
			WITH (fillfactor = 10, autovacuum_enabled = false)`,
		`CREATE INDEX ON outbox (created_at)`,
	}})
	s.addHistory(fullRows)
	return s, pg
}

// addHistory delivers rows as if that had been days ago, and waits for a clean sweep.
func (s *scene) addHistory(rows int) {
	s.t.Helper()
	s.createdAt = "now() - interval '3 d' + i * interval '1 s'"
	s.deliver(rows, noAudit)
	s.createdAt = "now()"
	s.stop()
	s.Exec(`DELETE FROM relay_state.slots WHERE section IN ('audit', 'position', 'horizon')`) // they show the rows as backdated
	s.Exec(`ANALYZE outbox`)
	s.deliver(1, auditOften, fastSweep)
	s.await(hasPoint, s.written)
	s.stop()
}

const (
	twoDaysAgo = "now() - interval '48 h'"
	pruneAge   = "--older-than=24h"

	// paddedColumns give seven rows to a block, as events of 1 KB do.
	paddedColumns = `topic text, payload jsonb, created_at timestamptz, filler text DEFAULT repeat('x', 1000)`
	indexOnTime   = `CREATE INDEX ON outbox (created_at)`
)

// awaitStatistics waits until PostgreSQL's counters have all that the database's other sessions did. A session reports at its
// end, and PostgreSQL 14 answers from a snapshot that can be half a second old.
func (s *scene) awaitStatistics() {
	s.t.Helper()
	s.await(`NOT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid())`)
	s.await(`coalesce(pg_stat_get_snapshot_timestamp() > $1::text::timestamptz, true)`, s.text(`clock_timestamp()`))
}

// blocksDuring returns how often PostgreSQL has accessed the blocks of the tables whose names match, during do. No relay may run.
func (s *scene) blocksDuring(do func(), names ...string) []int {
	s.t.Helper()
	count := func(name string) int {
		s.awaitStatistics()
		n, err := strconv.Atoi(s.text(`SELECT sum(heap_blks_read + heap_blks_hit + coalesce(idx_blks_read + idx_blks_hit, 0)
			+ coalesce(toast_blks_read + toast_blks_hit, 0)) FROM pg_statio_user_tables WHERE relname LIKE $1`, name))
		s.must(err)
		return n
	}
	s.must(s.Conn.Close(s.t.Context())) // which reports its own accesses
	s.Conn = connect(s.t, s.World)
	blocks := make([]int, len(names))
	for i, name := range names {
		blocks[i] = -count(name)
	}
	do()
	for i, name := range names {
		blocks[i] += count(name)
	}
	return blocks
}

// skipWAL lets the slot confirm what was written since the relay stopped.
func (s *scene) skipWAL() {
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_flush_lsn())`, s.Slot)
}

const (
	sweptRows     = 8000 // of 1 KB: too many to be simply read
	sweepWriters  = 8
	slowSliceRows = 1000 // in a slice of slowSweep
)
