package workflow_test

import (
	"regexp"
	"testing"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// newService returns a database without a set-up, beside a NATS server on which the default names are free.
func newService(t *testing.T, broker *sandbox.NATS) *shop {
	w := harness.New(t, harness.Config{NoSlot: true, NATSURL: broker.URL(), NATSAddr: broker.Addr()})
	return &shop{World: w, t: t, url: w.Database}
}

func TestSecondServiceGetsItsOwnStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	broker, err := sandbox.StartNATS(t.Context(), sandbox.NATSConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = broker.Close() })
	first, second := newService(t, broker), newService(t, broker)
	first.StreamName, second.Slot = "OUTBOX", first.Slot
	first.do("setup", 0, "")
	first.publish("", seedID, 1)

	fix := regexp.MustCompile(`try: (relay setup --slot (\S+) --stream (\S+) --subject .*)`).FindStringSubmatch(second.do("setup", 1, "belongs to database"))
	if fix == nil {
		t.Fatal("the fix lacks slot, stream or subject")
	}
	second.paste(fix[1], 0, "next: relay run --slot "+fix[2])

	// --slot is forgotten, and the name is taken or free.
	for _, wrong := range []string{first.Slot, sandbox.Name(t)} {
		second.Slot = wrong
		for line, code := range map[string]int{"run": 5, "run --on-slot-lost repair": 5, "setup": 1} {
			lacks(t, second.do(line, code, "give the right name: --slot "+fix[2]), "relay repair", "--reset")
		}
	}
	second.Slot, second.StreamName = fix[2], fix[3]
	second.publish("", second.newID(), 1)
	first.ExpectIDs([]string{seedID})
}

// Without --slot, the stored set-up is not found either, so a command looks for the default table.
func TestForgottenSlotWithATableOfItsOwn(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, flags := range map[string]string{"default names": "", "own names": " --publication booking --stream BOOKING --subject booking.{topic}"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			broker, err := sandbox.StartNATS(t.Context(), sandbox.NATSConfig{})
			sandbox.Require(t, err)
			t.Cleanup(func() { _ = broker.Close() })
			pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{}) // where the default slot is free
			sandbox.Require(t, err)
			t.Cleanup(func() { _ = pg.Close() })
			w := harness.New(t, harness.Config{
				Postgres: pg, NoSlot: true, NATSURL: broker.URL(), NATSAddr: broker.Addr(), DDL: []string{"CREATE SCHEMA booking"},
			})
			s := &shop{World: w, t: t, url: w.Database}
			s.do("setup --table booking.outbox"+flags, 0, "")
			rightName := "--slot " + s.Slot
			advice := "give the right name: " + rightName

			s.Slot = ""
			for line, code := range map[string]int{"run": 5, "run --on-slot-lost repair": 5, "status": 3, "doctor": 3} {
				lacks(t, s.do(line, code, advice), "relay setup", "relay repair")
			}
			s.paste("relay doctor "+rightName, 0, "booking.outbox")
			lacks(t, s.do("doctor --slot second", 3, "relay setup"), advice)
			for _, command := range []string{"doctor", "status"} {
				line := command + " --table billing.outbox"
				lacks(t, s.do(line+" --slot outbox_relay", 3, "relay setup"), advice)
				s.Slot = "outbox_relay" // as RELAY_SLOT
				lacks(t, s.do(line, 3, "relay setup"), advice)
				s.Slot = ""
			}
			s.login("REPLICATION")
			s.do("setup", 1, advice)
			s.url = w.Database
			s.do("setup", 0, advice) // a second set-up may be meant
			lacks(t, s.do("setup", 0, ""), advice)
		})
	}
}

func TestSetupLeavesOnlyWhatRunRepairs(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newApp(t, "")
	s.publish("", seedID, 1)
	s.loseSlot()
	role := s.login("REPLICATION")
	s.Exec(state.GrantSQL(role))
	const reason = "may not read public.outbox"
	s.do("run --on-slot-lost repair", 5, reason)
	s.do("setup --on-slot-lost repair", 1, reason)
	s.Exec("GRANT SELECT ON outbox TO " + role)
	s.do("setup --on-slot-lost repair", 0, "left to the relay's repair")
	s.Exec(writeEvent)
	s.start("run --on-slot-lost repair").await("code=slot_repaired")
	s.WaitCount(2)
}
