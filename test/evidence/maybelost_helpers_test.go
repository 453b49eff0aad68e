package evidence

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// writeAndDelete commits events whose rows never become visible.
func writeAndDelete(s *fixture.Scene, n int) {
	s.Exec(`BEGIN`)
	s.Write(n)
	s.Exec(`DELETE FROM outbox WHERE payload::text::int > $1`, s.Written-n)
	s.Exec(`COMMIT`)
}

func serverClock(s *fixture.Scene) (now time.Time) {
	s.T.Helper()
	s.Must(s.Conn.QueryRow(s.T.Context(), `SELECT clock_timestamp()`).Scan(&now))
	return now
}

// loseEvents drops the slot, commits events that leave no row, and returns when that was.
func loseEvents(s *fixture.Scene) (lost slot.Interval) {
	s.LoseSlot(0)
	lost.From = serverClock(s)
	writeAndDelete(s, 3)
	lost.To = serverClock(s)
	return lost
}

// reportsLoss checks that verify and status report one interval that covers lost and begins after notBefore, until accept.
func reportsLoss(s *fixture.Scene, lost slot.Interval, notBefore time.Time) {
	s.T.Helper()
	s.Run()
	code, out, errs := s.Do("verify", "--json")
	var got struct {
		Intervals []slot.Interval `json:"may_be_lost"`
	}
	if json.Unmarshal([]byte(out), &got) != nil || code != 3 || len(got.Intervals) != 1 {
		s.T.Fatalf("verify: exit %d\n%s%s", code, out, errs)
	}
	if in := got.Intervals[0]; in.From.After(lost.From) || in.To.Before(lost.To) || in.From.Before(notBefore) {
		s.T.Errorf("reported %+v, lost %+v, not before %s", in, lost, notBefore)
	}
	s.Expect(3, nil, "repair", "--yes")
	code, out, _ = s.Do("status", "--relay=", "--json")
	if harness.Says(s.T, "status", out, "events_may_be_lost", got.Intervals[0].String()); code == 0 {
		s.T.Error("status passes")
	}
	harness.Says(s.T, "accept", s.MustDo("accept", "--yes"), "stop reporting")
	s.Expect(0, fixture.Reply{"may_be_lost": []any{}}, "verify")
	s.Expect(0, nil, "status", "--relay=")
}

// needsSightings skips a test where only a message can show that a slot was recreated.
func needsSightings(t *testing.T) {
	t.Helper()
	if sandbox.PG(t).Major() < 15 {
		t.Skip("the statistics of PostgreSQL 14 lag, so relay does not compare them with the slot's record")
	}
}
