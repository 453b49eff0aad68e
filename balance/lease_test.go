package balance

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
)

func healOf(url, name string) Heal {
	cfg := servers.Config{DatabaseURL: url, Slot: slot.Config{Slot: name}}
	return Heal{Config: Config{Config: cfg}, Timeout: sandbox.Patience}
}

func TestRepairsLockIsThatOfOneSlot(t *testing.T) {
	t.Parallel()
	url := sandbox.Database(t)
	nothing := func(context.Context, *pgx.Conn) error { return nil }
	err := healOf(url, "own").leased(sandbox.Patient(t), func(ctx context.Context, _ *pgx.Conn) error {
		if err := healOf(url, "own").exclusively(ctx, nothing); !errors.Is(err, ErrBusy) {
			t.Errorf("a second repair of the slot: %v", err)
		}
		return healOf(url, "neighbour").exclusively(ctx, nothing)
	})
	if err != nil {
		t.Errorf("the repair of another slot: %v", err)
	}
}

// Another relay can take the lock at once, and would send the same events. The watchdog is far off, so only the failed
// heartbeat can end the work.
func TestAutomaticRepairEndsWithItsLease(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	heal := healOf(sandbox.Database(t), "own")
	heal.Timeout = time.Hour
	err := heal.leased(sandbox.Patient(t), func(ctx context.Context, conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `SELECT pg_terminate_backend(pid) FROM pg_locks JOIN pg_stat_activity USING (pid)
			WHERE locktype = 'advisory' AND datname = current_database()`)
		if err != nil {
			t.Error(err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(sandbox.Patience):
			t.Error("the repair goes on without its lock")
		}
		return ctx.Err()
	})
	if err == nil {
		t.Error("the repair counts as complete")
	}
}
