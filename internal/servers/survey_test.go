package servers

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

func withSlot(t *testing.T, s Config) Config {
	t.Helper()
	s.Slot = slot.Config{Slot: sandbox.Name(t), Publication: "relay", Tables: []outbox.Table{{Schema: "public", Name: "outbox"}}}
	return s
}

func TestSurveyLogsInOnceAMinute(t *testing.T) {
	t.Parallel()
	s, _ := twoHosts(t)
	var logins atomic.Int64
	s = withSlot(t, s)
	s.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
		logins.Add(1)
		return nil
	}
	v, began := s.survey(s.Database), time.Now()
	sandbox.WaitFor(t, 30*time.Second, "both hosts have answered", func() (bool, error) {
		Survey(sandbox.Patient(t), s)
		return v.dueAt(began.Add(time.Minute)) == nil, nil
	})
	before := logins.Load()
	if Survey(sandbox.Patient(t), s); logins.Load() != before || len(v.dueAt(time.Now().Add(time.Minute))) != 2 {
		t.Errorf("%d more logins at once, or none after a minute", logins.Load()-before)
	}
	if found := JudgeHosts(s); found != nil {
		t.Errorf("two addresses of one server: %v", found)
	}
}

func TestConnectDoesNotWaitForASurvey(t *testing.T) {
	t.Parallel()
	s, hosts := twoHosts(t)
	s = withSlot(t, s)
	hosts[1].Freeze()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if _, err := s.DatabaseFor(ctx); err != nil {
		t.Fatal(err)
	}
	s.survey(s.Database).asking <- struct{}{} // one that never ends
	if _, err := s.DatabaseFor(ctx); err != nil {
		t.Fatal(err)
	}
}

func TestSuccessorCountsUntilItIsAStandby(t *testing.T) {
	t.Parallel()
	former := &surveyed{address: address{"a", 1}, seen: hostFacts{system: "x", timeline: "00000001", to: time.Now()}}
	later := &surveyed{address: address{"b", 2}, seen: hostFacts{system: "x", ledOn: "00000002", to: time.Unix(1, 0)}}
	v := &survey{hosts: []*surveyed{former, later}}
	for _, answer := range []Host{{Err: context.DeadlineExceeded, unreached: true}, {State: slot.State{InRecovery: true}}} {
		v.note(later.address, answer, slot.Config{}, time.Now())
		if _, found := v.successor(former.address); found != answer.unreached {
			t.Errorf("unreached: %t, and it counts: %t", answer.unreached, found)
		}
	}
}
