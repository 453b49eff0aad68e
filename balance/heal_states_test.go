package balance_test

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/harness"
)

// I13: in whichever way the slot has passed event 3, the automatic repair sends it, leaves a duty to send it, or
// refuses and leaves none.
func TestHealInEachStateOfTheSlot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for state, pass := range map[string]func(*scene){
		"gone":      (*scene).dropSlot,
		"recreated": (*scene).recreateSlot,
		"moved unread": func(s *scene) {
			s.skip()
			s.Exec(`SELECT pg_stat_reset_replication_slot($1)`, s.Slot)
		},
		"half examined": func(s *scene) {
			s.skip()
			s.Exec(openJournal, s.Slot)
		},
	} {
		t.Run(state, func(t *testing.T) {
			t.Parallel()
			pg := ownPostgres(t)
			if pg.Major() < 15 {
				t.Skip("the statistics of PostgreSQL 14 do not show that a slot was recreated")
			}
			for story, c := range map[string]skippedEvent{
				"before the lookback": {createdAt: backdated, large: true},
				"in the lookback":     {createdAt: recent, large: true, sends: []int{3}},
				"on the long path":    {createdAt: backdated, sends: []int{3}},
				"beside poison":       {createdAt: recent, large: true, refused: true},
			} {
				t.Run(story, func(t *testing.T) { c.heal(newScene(t, harness.Config{Postgres: pg}), pass) })
			}
		})
	}
}

// skippedEvent is where the automatic repair finds event 3, and what it must do.
type skippedEvent struct {
	createdAt string
	large     bool // the outbox has the size of the short path
	refused   bool // because of an event that can never be stored, and may not be parked
	sends     []int
}

// heal lets the slot pass the event, and checks the repair.
func (c skippedEvent) heal(s *scene, pass func(*scene)) {
	s.deliverAudited(1, 2)
	if c.large {
		s.enlarge()
	}
	s.write(c.createdAt, 3)
	if c.refused {
		s.Exec(`INSERT INTO outbox VALUES ($1, 'not a subject', '4', now())`, eventID(4))
	}
	pass(s)
	canDeliver := s.hasSlot()

	err := s.runHeal()
	if !c.refused || canDeliver {
		s.must(err)
	} else if !errors.Is(err, balance.ErrRefused) {
		s.t.Errorf("the repair has ended with %v", err)
	}
	s.expectAfter(2, c.sends...)
	if want := c.large && !c.refused; s.hasDuty() != want {
		s.t.Errorf("I13: there is a duty: %t, want %t", s.hasDuty(), want)
	}
}

// Without a ledger, only the list of parked ids tells the next repair whether to send the event again.
func TestRepairReportsARefusedUnpark(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Postgres: ownPostgres(t)})
	s.write(recent, 1)
	s.skip()
	r := s.repair()
	s.must(slot.Park(t.Context(), s.Conn, r.Slot, []string{eventID(1)}))
	s.Exec(fmt.Sprintf(refusingSQL, 1))
	s.Exec(`DROP SCHEMA relay_state CASCADE; CREATE ROLE owner LOGIN REPLICATION PASSWORD 'secret';
		GRANT ALL ON outbox, writes, tries TO owner; ALTER PUBLICATION ` + s.Publication + ` OWNER TO owner`)
	database, err := url.Parse(s.Database)
	s.must(err)
	database.User = url.UserPassword("owner", "secret")
	r.DatabaseURL = database.String()

	_, _, err = r.Run(sandbox.Patient(t))
	if err == nil || !strings.Contains(err.Error(), "no room for the record.") {
		t.Errorf("the repair has ended with %v", err)
	}
	s.expectAfter(0, 1)
}
