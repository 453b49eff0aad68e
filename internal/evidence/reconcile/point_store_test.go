package reconcile

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
)

// I14: the leader moves the point while another process withdraws it. The point must stay withdrawn.
func TestMovedPointYieldsToAWithdrawal(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	horizon := d.horizon()
	d.must(SaveHorizon(t.Context(), d.conn, d.cfg.Slot, horizon))
	leader, err := pgx.ConnectConfig(t.Context(), d.conn.Config())
	d.must(err)
	t.Cleanup(func() { _ = leader.Close(context.Background()) })
	moved := make(chan error, 1)
	d.must(horizonSection().Update(t.Context(), d.conn, d.cfg.Slot, func(r *state.Record[*Horizon]) error {
		go func() { moved <- SavePoint(t.Context(), leader, d.cfg.Slot, horizon.Point) }()
		sandbox.WaitFor(t, sandbox.Patience, "the leader waits for the withdrawal", func() (bool, error) {
			const waits = `EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))`
			return d.text(waits) == "true", nil
		})
		r.Value.Point = nil
		return nil
	}))
	d.must(<-moved)
	if d.text(`EXISTS (SELECT FROM relay_state.slots WHERE value -> 'point' <> 'null')`) != "false" {
		t.Error("the withdrawn point is back")
	}
}
