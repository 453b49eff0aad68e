package delivery

import (
	"testing"

	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/truth"
)

// commitOrder is PostgreSQL's own record of what was committed and in which order.
type commitOrder struct {
	w    *harness.World
	slot *truth.Slot
}

func newTruth(w *harness.World) commitOrder {
	slot := &truth.Slot{Name: w.Slot + "_truth", Publication: w.Publication}
	w.Exec(`SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, slot.Name)
	return commitOrder{w, slot}
}

// ids returns the ids of the outbox in commit order, of all that has committed since the last call.
func (x commitOrder) ids(t *testing.T) (ids []string) {
	t.Helper()
	for changes := truth.Piece; changes >= truth.Piece; {
		var err error
		if changes, err = x.slot.Read(t.Context(), x.w.Conn); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range x.slot.Commits {
		ids = append(ids, c.ID)
	}
	x.slot.Commits = nil
	return ids
}
