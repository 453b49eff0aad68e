package audit

import (
	"testing"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
)

// A repair adds a sign of trouble to the stored position while the leader saves its own. The sign makes a sweep due, so
// the leader must keep it.
func TestSavedPositionKeepsTheSignOfARepair(t *testing.T) {
	t.Parallel()
	s := newAuditState(t)
	a, _ := s.leader()
	s.must(a.savePosition(t.Context(), s.conn))
	leader := connectToState(t, s.conn.Config().ConnString())
	watcher := connectToState(t, s.conn.Config().ConnString())
	saved := make(chan error, 1)
	s.must(positionSection().Update(t.Context(), s.conn, "own", func(r *state.Record[position]) error {
		go func() { saved <- a.savePosition(t.Context(), leader.conn) }()
		sandbox.WaitFor(t, sandbox.Patience, "the leader waits for the repair", func() (bool, error) {
			const waits = `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`
			return watcher.text(waits) == "1", nil
		})
		r.Value.Signs = 7
		return nil
	}))
	s.must(<-saved)
	if signs := s.stored("position", "signs"); signs != "7" {
		t.Errorf("the stored position has %q signs, want the repair's 7", signs)
	}
}
