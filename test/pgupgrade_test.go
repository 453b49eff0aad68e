package test

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// The steps of docs/upgrading.md for a major version. pg_upgrade gives the publication new OIDs and resets the slot's
// statistics, which must not be reported as a changed publication or a recreated slot.
//
// The slot is kept from version 17 on: set RELAY_SANDBOX_POSTGRES to the bin folder of such an installation.
func TestPgUpgrade(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := postgresOf(t, 0, nil)
	if !pg.CanUpgrade() {
		t.Skip("this installation of PostgreSQL has no pg_upgrade")
	}
	w := harness.New(t, harness.Config{Postgres: pg, Stream: window100ms})
	before := w.Start()
	insert(w, 1, 2)
	w.WaitConfirmed()
	if err := pg.Stop(t.Context(), sandbox.Fast); err != nil {
		t.Fatal(err)
	}
	before.Stop()
	if err := pg.Upgrade(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.Conn = connectTo(t, w.Database)
	insert(w, 3, 3)

	truthful := func(what, output string) {
		t.Helper()
		for _, untrue := range []string{"out of the publication", "slot was recreated", "withheld"} {
			if strings.Contains(output, untrue) {
				t.Errorf("%s says %q:\n%s", what, untrue, output)
			}
		}
	}
	reports := func(want string) {
		t.Helper()
		for _, command := range []string{"status", "doctor"} {
			_, out, _ := w.Do(command, "--json")
			says(t, command, out, want)
			truthful(command, out)
		}
	}
	deliver := func(event int) *harness.Relay {
		t.Helper()
		relay := w.Start()
		insert(w, event, event)
		w.WaitConfirmed()
		return relay
	}

	last := 3
	if slotKept := pg.Major() >= 17; slotKept {
		for range 2 { // the first relay finds the gap, and the second its record
			reports("another cluster")
			last++
			relay := deliver(last)
			stopped(t, relay)
			truthful("the relay", relay.Log())
		}
	} else {
		reports("slot_missing")
	}
	truthful("repair", w.MustDo("repair", "--yes"))
	truthful("the relay", deliver(last+1).Log())
	w.ExpectIDs(eventIDs(1, last+1))
	truthful("verify", w.MustDo("verify"))
	truthful("status", w.MustDo("status"))
}
