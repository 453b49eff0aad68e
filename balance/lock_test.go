package balance

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
)

// A transaction pooler gives the second repair the session that the first has just used, where a session's lock is free again.
func TestRepairsExcludeEachOtherBehindAPooler(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	direct := sandbox.Database(t)
	pooled := sandbox.Pooled(t, direct)
	at := func(url string) Config {
		database, err := servers.ParseDatabase(url)
		if err != nil {
			t.Fatal(err)
		}
		return Config{Config: servers.Config{Database: database, DatabaseURL: url, Slot: slot.Config{Slot: "s"}}}
	}
	nothing := func(context.Context, *pgx.Conn) error { return nil }
	const holder = ` FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE locktype = 'advisory' AND datname = current_database()`

	err := at(pooled).exclusively(sandbox.Patient(t), func(ctx context.Context, conn *pgx.Conn) error {
		for _, url := range []string{pooled, direct} {
			if err := at(url).exclusively(ctx, nothing); !errors.Is(err, ErrBusy) {
				t.Errorf("a second repair: %v", err)
			}
		}
		var delaysVacuum bool
		err := conn.QueryRow(ctx, `SELECT backend_xid IS NOT NULL OR backend_xmin IS NOT NULL`+holder).Scan(&delaysVacuum)
		if delaysVacuum {
			t.Error("the lock's transaction has an id or a snapshot")
		}
		return err
	})
	if err = errors.Join(err, at(direct).exclusively(sandbox.Patient(t), nothing)); err != nil {
		t.Fatal(err)
	}

	err = at(pooled).exclusively(sandbox.Patient(t), func(ctx context.Context, conn *pgx.Conn) error {
		if _, err := conn.Exec(ctx, `SELECT pg_terminate_backend(pid)`+holder); err != nil {
			t.Error(err)
			return err
		}
		<-ctx.Done()
		return ctx.Err()
	})
	if err == nil || errors.Is(err, context.Canceled) {
		t.Errorf("a repair that has lost its lock: %v", err)
	}
}
