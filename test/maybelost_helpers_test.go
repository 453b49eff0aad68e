package test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/slot"
)

// writeAndDelete commits events whose rows never become visible.
func (s *scene) writeAndDelete(n int) {
	s.Exec(`BEGIN`)
	s.write(n)
	s.Exec(`DELETE FROM outbox WHERE payload::text::int > $1`, s.written-n)
	s.Exec(`COMMIT`)
}

func (s *scene) clock() (now time.Time) {
	s.t.Helper()
	s.must(s.Conn.QueryRow(s.t.Context(), `SELECT clock_timestamp()`).Scan(&now))
	return now
}

// loseEvents drops the slot, commits events that leave no row, and returns when that was.
func (s *scene) loseEvents() (lost slot.Interval) {
	s.loseSlot(0)
	lost.From = s.clock()
	s.writeAndDelete(3)
	lost.To = s.clock()
	return lost
}

// reportsLoss checks that verify and status report one interval that covers lost and begins after notBefore, until accept.
func (s *scene) reportsLoss(lost slot.Interval, notBefore time.Time) {
	s.t.Helper()
	s.run()
	code, out, errs := s.Do("verify", "--json")
	var got struct {
		Intervals []slot.Interval `json:"may_be_lost"`
	}
	if json.Unmarshal([]byte(out), &got) != nil || code != 3 || len(got.Intervals) != 1 {
		s.t.Fatalf("verify: exit %d\n%s%s", code, out, errs)
	}
	if in := got.Intervals[0]; in.From.After(lost.From) || in.To.Before(lost.To) || in.From.Before(notBefore) {
		s.t.Errorf("reported %+v, lost %+v, not before %s", in, lost, notBefore)
	}
	s.expect(3, nil, "repair", "--yes")
	code, out, _ = s.Do("status", "--relay=", "--json")
	if says(s.t, "status", out, "events_may_be_lost", got.Intervals[0].String()); code == 0 {
		s.t.Error("status passes")
	}
	says(s.t, "accept", s.MustDo("accept", "--yes"), "stop reporting")
	s.expect(0, reply{"may_be_lost": []any{}}, "verify")
	s.expect(0, nil, "status", "--relay=")
}

// needsSightings skips a test where only a message can show that a slot was recreated.
func needsSightings(t *testing.T) {
	t.Helper()
	if sandbox.PG(t).Major() < 15 {
		t.Skip("the statistics of PostgreSQL 14 lag, so relay does not compare them with the slot's record")
	}
}
