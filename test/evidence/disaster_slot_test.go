package evidence

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// waitGap waits until relay status says that events may be missing, and names the repair.
func (d *disaster) waitGap() {
	d.t.Helper()
	sandbox.WaitFor(d.t, harness.Limit, "status names the gap", func() (bool, error) {
		code, out, _ := d.Do("status")
		return code == 3 && strings.Contains(out, "may be missing") && strings.Contains(out, "relay repair"), nil
	})
}

// Disasters on one server that keeps the times of commits, each in a database of its own.
func TestDisaster(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, map[string]string{"track_commit_timestamp": "on"})
	for name, harm := range map[string]func(*disaster){
		"slot dropped":        (*disaster).dropSlot,
		"publication dropped": func(d *disaster) { d.Exec(`DROP PUBLICATION ` + fixture.Ident(d.Publication)) },
		"publication made again": func(d *disaster) {
			d.Exec(`DROP PUBLICATION ` + fixture.Ident(d.Publication))
			d.more(20)
			d.Exec(`CREATE PUBLICATION ` + fixture.Ident(d.Publication) + ` FOR TABLE outbox WITH (publish = 'insert')`)
		},
		"table not published for a time": func(d *disaster) {
			d.Exec(`ALTER PUBLICATION ` + fixture.Ident(d.Publication) + ` DROP TABLE outbox`)
			d.more(20)
			sandbox.WaitFor(d.t, harness.Limit, "the relay ends", func() (bool, error) {
				return strings.Contains(d.relays.ended(), "does not contain"), nil
			})
			d.Exec(`ALTER PUBLICATION ` + fixture.Ident(d.Publication) + ` ADD TABLE outbox`)
			d.waitGap()
		},
		"slot and publication made by hand": func(d *disaster) {
			d.relays.stop()
			d.dropSlot()
			d.Exec(`DROP PUBLICATION ` + fixture.Ident(d.Publication))
			d.more(20)
			d.Exec(`CREATE PUBLICATION ` + fixture.Ident(d.Publication) + ` FOR TABLE outbox WITH (publish = 'insert')`)
			d.Exec(`SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, d.Slot)
			d.waitGap()
			d.relays = supervise(d.t, d.World, "--session-timeout=5s")
		},
		"stream purged": func(d *disaster) {
			d.Exec(`UPDATE outbox SET topic = topic WHERE sequence % 2 = 0`) // as an application does that notes what it has handled
			d.purge()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := startDisaster(t, harness.New(t, harness.Config{
				ProductionTimeouts: true, Postgres: pg, Stream: harness.Batched,
			}))
			defer d.stop()
			d.WaitCount(100)
			d.WaitConfirmed()
			harm(d)
			d.more(100)
			d.repair()
			if name == "publication dropped" { // and with it the note since when relay serves the table
				d.purge()
				if p := d.repair(); p.Sent < 200 || p.Balance.Earlier > 0 {
					t.Errorf("%d sent, %d from before relay's service", p.Sent, p.Balance.Earlier)
				}
			}
			d.settle()
		})
	}
}

// The publication is dropped and the stream purged. The ledger still tells which events are owed.
func TestDisasterNothingLeft(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	d := startDisaster(t, harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Batched}))
	defer d.stop()
	d.WaitCount(100)
	d.Exec(`DROP PUBLICATION ` + fixture.Ident(d.Publication))
	d.purge()
	d.more(100)
	harness.Says(t, "verify", harness.Answer(d.World, "verify"), "NOT BALANCED", "next: relay repair")
	d.late = 1 << 20
	d.repair()
	d.settle()
}

// Slot and publication are gone, and with them all that PostgreSQL knows of the relay. The stream still has its events, so relay
// prints the command that sends the missing ones. Whoever makes a slot by hand all the same loses none either.
func TestDisasterNothingLeftInPostgres(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, name := range []string{"as printed", "by hand"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "by hand" {
				sandbox.Full(t)
			}
			d := startDisaster(t, harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Batched}))
			defer d.stop()
			d.WaitCount(100)
			d.dropSlot()
			d.Exec(`DROP PUBLICATION ` + fixture.Ident(d.Publication))
			d.more(100)
			for _, command := range []string{"run --listen=", "status", "doctor"} {
				_, out, errs := d.Do(strings.Fields(command)...)
				harness.Says(t, command, out+errs, "relay repair")
				if strings.Contains(out+errs, "slot create") {
					t.Errorf("relay %s names slot create:\n%s%s", command, out, errs)
				}
			}
			if name == "by hand" {
				d.MustDo("slot", "create")
				d.more(50)
				d.waitGap()
				if b, code := d.verify(); code != 3 || b.Missing < 50 {
					t.Errorf("verify: exit %d, %+v", code, b)
				}
			}
			if p := d.repair(); p.Sent < 50 {
				t.Errorf("%d events sent", p.Sent)
			}
			d.settle()
		})
	}
}

// Whoever starts a relay with its set-up, as a container does, makes no new slot in silence.
func TestSetupRefusesAGap(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	d := startDisaster(t, harness.New(t, harness.Config{ProductionTimeouts: true}))
	defer d.stop()
	d.WaitCount(100)
	d.MustDo("setup")
	for _, lost := range []func(){d.dropSlot, func() { d.Exec(`DROP PUBLICATION ` + fixture.Ident(d.Publication)) }} {
		lost()
		code, out, errs := d.Do("setup")
		if harness.Says(t, "setup", errs, "would not deliver the events since then", "relay repair"); code != 1 {
			t.Errorf("setup: exit %d\n%s%s", code, out, errs)
		}
	}
	d.repair()
	d.MustDo("setup")
	d.settle()
}
