package inboxdb

import (
	"log/slog"
	"testing"

	"github.com/jackc/pgx/v5"
)

// Other replicas, also those of earlier releases, find a transaction by exactly these locks. Without the second one they
// would end the transactions of another source with the same names.
func TestMarkBecomesTwoSharedLocks(t *testing.T) {
	t.Parallel()
	d, err := Open(t.Context(), openPool(t), 0, slog.New(slog.DiscardHandler))
	must(t, err)
	defer d.Close()
	var locks string
	err = d.DoMarked(t.Context(), Mark{Scope: 1, Identity: 2, Replica: 3}, &pgx.Batch{}, func(tx pgx.Tx) error {
		return tx.QueryRow(t.Context(), `SELECT string_agg(concat_ws(' ', classid, objid, objsubid, mode), ', ' ORDER BY classid)
			FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()`).Scan(&locks)
	})
	must(t, err)
	if want := "1 3 2 ShareLock, 2 3 2 ShareLock"; locks != want {
		t.Errorf("the transaction has the locks %q, want %q", locks, want)
	}
}
