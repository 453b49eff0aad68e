package balance

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/slot"
)

// A signal has stopped the repair after it sent a parked event. Without a ledger, the next repair would send the event
// again if its id stayed parked.
func TestStoppedRepairStillUnparks(t *testing.T) {
	t.Parallel()
	conn, err := pgx.Connect(t.Context(), sandbox.Database(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	if _, err := conn.Exec(t.Context(), `CREATE PUBLICATION own`); err != nil {
		t.Fatal(err)
	}
	var r Repair
	r.Slot = slot.Config{Slot: "own", Publication: "own"}
	if err := slot.Park(t.Context(), conn, r.Slot, []string{"sent", "unsent"}); err != nil {
		t.Fatal(err)
	}
	stopped, stop := context.WithCancel(t.Context())
	stop()
	if err := r.unpark(stopped, conn, []string{"sent"}); err != nil {
		t.Error(err)
	}
	mark, err := slot.ReadMark(t.Context(), conn, r.Slot)
	if err != nil || !slices.Equal(mark.Parked, []string{"unsent"}) {
		t.Errorf("parked: %q, %v", mark.Parked, err)
	}
}
