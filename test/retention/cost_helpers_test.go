package retention

import (
	"strconv"

	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// blocksDuring returns how often PostgreSQL has accessed the blocks of the tables whose names match, during do. No relay may run.
func blocksDuring(s *fixture.Scene, do func(), names ...string) []int {
	s.T.Helper()
	count := func(name string) int {
		s.AwaitStatistics()
		n, err := strconv.Atoi(s.Text(`SELECT sum(heap_blks_read + heap_blks_hit + coalesce(idx_blks_read + idx_blks_hit, 0)
			+ coalesce(toast_blks_read + toast_blks_hit, 0)) FROM pg_statio_user_tables WHERE relname LIKE $1`, name))
		s.Must(err)
		return n
	}
	s.Must(s.Conn.Close(s.T.Context())) // which reports its own accesses
	s.Conn = harness.Connect(s.T, s.World)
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
func skipWAL(s *fixture.Scene) {
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_flush_lsn())`, s.Slot)
}
