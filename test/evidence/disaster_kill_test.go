package evidence

import (
	"errors"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// killed starts a repair and kills it when moment is closed. What was on its way then is gone.
func (d *disaster) killed(name string, moment <-chan struct{}) {
	d.t.Helper()
	repair := d.StartCommand("repair", "--yes", "--log-level=info")
	select {
	case <-moment:
	case <-repair.Done():
		d.t.Fatalf("%s: the repair ended before:\n%s", name, repair.Log())
	}
	repair.Crash()
	d.PGProxy.OnPg(nil)
	d.NATSProxy.OnNATS(nil)
	d.PGProxy.Cut()
	d.NATSProxy.Cut()
	sandbox.WaitFor(d.t, harness.Limit, "PostgreSQL notices the end of the repair", func() (ended bool, err error) {
		err = d.Conn.QueryRow(d.t.Context(), `SELECT NOT EXISTS (SELECT FROM pg_locks l JOIN pg_database d ON d.oid = l.database
			WHERE l.locktype = 'advisory' AND d.datname = current_database())
			AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1)`, d.Slot+"_repair").Scan(&ended)
		return ended, err
	})
	d.t.Logf("killed %s, the stream has %d messages", name, d.Count())
}

// A repair that has to make a lost slot anew is killed at each of its steps. The next one begins anew.
func TestRepairKilledBesideNoSlot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, map[string]string{"max_slot_wal_keep_size": "16MB"})
	d := startDisaster(t, harness.New(t, harness.Config{ProductionTimeouts: true, Postgres: pg, Stream: harness.Batched}))
	defer d.stop()
	d.WaitCount(100)
	d.relays.stop()
	fixture.InvalidateSlot(t, d.World)
	d.more(100)
	d.killed("with the lost and the temporary slot", d.statement(`s AND r`))
	d.killed("at the first event", d.publish(1))
	d.killed("at the 50th event", d.publish(50))
	d.killed("without the lost slot", d.statement(`r AND NOT s`))
	d.killed("without any slot", d.publish(1))
	d.killed("with both slots", d.statement(`s AND r`))
	d.relays = supervise(t, d.World)
	d.more(100)
	d.repair()
	d.settle()
}

// The same beside a relay that runs, with streams of both kinds.
func TestRepairKilledBesideTheRelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, batches := range []string{"in batches", "one by one"} {
		t.Run(batches, func(t *testing.T) {
			t.Parallel()
			if batches == "one by one" {
				sandbox.Full(t)
			}
			cfg := harness.Config{ProductionTimeouts: true, Stream: harness.Window100ms}
			if batches == "in batches" {
				cfg.Stream = harness.Batched
			}
			d := startDisaster(t, harness.New(t, cfg))
			defer d.stop()
			d.more(200)
			d.WaitConfirmed()
			d.purge()
			d.late = 1 << 20 // nobody reads the plans of those that are killed
			d.killed("at the first event", d.publish(1))
			d.killed("at the 50th event", d.publish(50))
			d.killed("at the 100th event", d.publish(100))
			d.repair()
			d.settle()
		})
	}
}

// Two people repair at once: one of them is refused, and nothing is sent twice.
func TestRepairTwiceAtOnce(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, slot := range []string{"without the slot", "with the slot"} {
		t.Run(slot, func(t *testing.T) {
			t.Parallel()
			if slot == "with the slot" {
				sandbox.Full(t)
			}
			d := startDisaster(t, harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Batched}))
			defer d.stop()
			d.more(200)
			d.WaitConfirmed()
			if slot == "without the slot" {
				d.dropSlot()
			}
			d.purge()
			d.late = 1 << 20
			held := d.publish(10)
			first := d.StartCommand("repair", "--yes")
			<-held
			if code, out, errs := d.Do("repair", "--yes"); code != 1 || !strings.Contains(errs, "another repair of this slot") {
				t.Errorf("the second: exit %d\n%s%s", code, out, errs)
			}
			d.NATSProxy.Release()
			if code := first.Exit(); code != 0 {
				t.Errorf("the first: exit %d\n%s", code, first.Log())
			}
			d.settle()
		})
	}
}

// A repair is killed while PostgreSQL waits for a running transaction to make the slot. Until that ends, the next one is refused with
// what to do.
func TestRepairKilledWhileItWaits(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Batched})
	w.Exec(`SELECT pg_drop_replication_slot($1)`, w.Slot)
	fixture.Insert(w, 1, 10)
	other := harness.Connect(t, w)
	for _, sql := range []string{`BEGIN`, `CREATE TABLE another ()`} {
		if _, err := other.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	repair := w.StartCommand("repair", "--yes")
	repair.WaitLog("waiting for running transactions")
	sandbox.WaitFor(t, harness.Limit, "the temporary slot is being made", func() (yes bool, err error) {
		err = w.Conn.QueryRow(t.Context(), `SELECT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = $1)`, w.Slot+"_repair").Scan(&yes)
		return yes, err
	})
	repair.Crash()
	var out, errs string
	sandbox.WaitFor(t, harness.Limit, "PostgreSQL notices the end of the other connections", func() (bool, error) {
		_, out, errs = w.Do("repair", "--yes")
		return !strings.Contains(errs, "another repair of this slot"), nil
	})
	harness.Says(t, "repair", out+errs, "another repair runs, or one was killed", "pg_terminate_backend")
	if _, err := other.Exec(t.Context(), `COMMIT`); err != nil {
		t.Fatal(err)
	}
	sandbox.WaitFor(t, harness.Limit, "a repair succeeds", func() (bool, error) {
		code, _, errs := w.Do("repair", "--yes")
		return code == 0, errors.New(errs)
	})
	w.ExpectIDs(fixture.EventIDs(1, 10))
}

// The connections of a repair break. Without NATS it tries again; without PostgreSQL it ends, and the next one begins anew.
func TestRepairCut(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, slot := range []string{"with the slot", "without the slot"} {
		t.Run(slot, func(t *testing.T) {
			t.Parallel()
			if slot == "without the slot" {
				sandbox.Full(t)
			}
			d := startDisaster(t, harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Batched}))
			defer d.stop()
			d.more(300)
			d.WaitConfirmed()
			if slot == "without the slot" {
				d.dropSlot()
			}
			d.purge()
			d.late = 1 << 20
			for _, n := range []int{1, 20} {
				held := d.publish(n)
				repair := d.StartCommand("repair", "--yes", "--log-level=info")
				<-held
				if n == 20 {
					d.PGProxy.Cut()
				}
				d.NATSProxy.OnNATS(nil)
				d.NATSProxy.Cut()
				if code := repair.Exit(); code != 0 && n != 20 {
					t.Errorf("cut at event %d: exit %d\n%s", n, code, repair.Log())
				}
				if b, _ := d.verify(); n != 20 && b.Missing > 0 {
					t.Errorf("cut at event %d: %d are missing", n, b.Missing)
				}
				d.purge()
			}
			d.repair()
			d.settle()
		})
	}
}

// Relays take the new slot at once, and confirm nothing for long. The repair does not wait for them.
func TestRepairBesideSlowRelays(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	const slow = "--confirm-delay=1h"
	d := startDisaster(t, harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Batched}), slow)
	defer d.stop()
	for range 3 {
		defer supervise(t, d.World, slow).stop()
	}
	d.WaitCount(100)
	for range 3 {
		d.dropSlot()
		d.MustDo("repair", "--yes", "--wait=1s")
	}
}
