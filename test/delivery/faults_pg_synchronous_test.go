package delivery

import (
	"context"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A COMMIT of the application never waits for a relay, whatever synchronous_standby_names says: with * PostgreSQL would take
// the relay for a standby, and an outage of NATS for a reason to hold every transaction.
func TestSynchronousStandbyNames(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := harness.StartStandbyPair(t, sandbox.PG(t).Major())
	w := p.World(t)
	w.MustDo("slot", "create")
	w.Exec(`CREATE TABLE orders (id int)`)

	// Of standbys that are equal in rank PostgreSQL takes the one that connected first: that is the relay here.
	harness.StopPostgres(t, p.Standby, sandbox.Fast)
	relay := w.Start("--yield-after=0") // only its check of the setting may end the session
	fixture.Insert(w, 1, 10)
	w.WaitCount(10)
	if err := p.Standby.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	setStandbyNames(t, p, "FIRST 1 ("+harness.StandbySlot+")")
	fixture.Insert(w, 11, 20)
	w.WaitCount(20)
	w.MustDo("status")
	w.MustDo("doctor")

	if err := w.NATSProxy.Refuse(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	w.NATSProxy.Cut()
	fixture.Insert(w, 21, 21) // waits for NATS
	relay.WaitLog("publishing is paused")
	setStandbyNames(t, p, "*")
	ctx, cancel := context.WithTimeout(t.Context(), sandbox.Stretch(harness.Limit))
	defer cancel()
	if _, err := w.Conn.Exec(ctx, `INSERT INTO orders VALUES (1)`); err != nil {
		t.Fatalf("an order was not committed: %v", err)
	}
	relay.WaitLog("ALTER SYSTEM SET synchronous_standby_names")
	harness.Says(t, "the relay", relay.Log(), `ALTER SYSTEM SET synchronous_standby_names = '"`+harness.StandbySlot+`"'`)
	for _, command := range []string{"status", "doctor"} {
		code, out, _ := w.Do(command, "--json")
		if code != 3 {
			t.Errorf("relay %s: exit %d", command, code)
		}
		harness.Says(t, command, out, `"synchronous_standby"`)
	}

	if err := w.NATSProxy.Refuse(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	setStandbyNames(t, p, "ANY 1 ("+harness.StandbySlot+")")
	// An open transaction does not keep relay from confirming what the standby has.
	if _, err := harness.Connect(t, w).Exec(t.Context(), `BEGIN; INSERT INTO orders VALUES (2)`); err != nil {
		t.Fatal(err)
	}
	fixture.Insert(w, 22, 22)
	w.ExpectIDs(fixture.EventIDs(1, 22))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
}

// The last synchronous standby is gone, a COMMIT waits, and the setting becomes *, as under Patroni's
// synchronous_mode_strict. That COMMIT must keep waiting.
func TestRelayReleasesNoCommit(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, map[string]string{"synchronous_standby_names": "gone", "synchronous_commit": "local"})
	w := harness.New(t, harness.Config{Postgres: pg, Stream: harness.Window100ms})
	w.Exec(`CREATE ROLE unprivileged LOGIN REPLICATION PASSWORD '` + pg.Password() + `'`)
	relay := w.Start("--database-url=" + w.Database + "&user=unprivileged")
	fixture.Insert(w, 1, 1)
	w.WaitConfirmed() // no commit waits, so the missing standby holds nothing back

	writer, done := harness.Connect(t, w), make(chan error, 1)
	pid := writer.PgConn().PID()
	go func() {
		_, err := writer.Exec(t.Context(), `SET synchronous_commit = on; CREATE TABLE orders ()`)
		done <- err
	}()
	sandbox.WaitFor(t, harness.Limit, "the COMMIT waits", func() (waits bool, err error) {
		err = w.Conn.QueryRow(t.Context(), `SELECT count(*) = 1 FROM pg_stat_activity WHERE pid = $1 AND wait_event = 'SyncRep'`, pid).Scan(&waits)
		return waits, err
	})
	fixture.Insert(w, 2, 2)
	w.WaitCount(2)
	setPostgres(t, pg, "synchronous_standby_names", "*")
	relay.WaitLog("a synchronous standby")
	harness.Stopped(t, relay)
	if len(done) > 0 {
		t.Error("a COMMIT was acknowledged without a standby")
	}
	w.Exec(`SELECT pg_cancel_backend($1)`, pid)
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// setStandbyNames changes the setting once the standby that it means is there: a server without one commits nothing.
func setStandbyNames(t *testing.T, p harness.StandbyPair, value string) {
	t.Helper()
	conn := sandbox.Connect(t, p.Primary.URL("postgres"))
	sandbox.WaitFor(t, harness.Limit, "the standby streams", func() (streams bool, err error) {
		err = conn.QueryRow(t.Context(), `SELECT EXISTS (SELECT FROM pg_stat_replication WHERE application_name = $1 AND state = 'streaming')`,
			harness.StandbySlot).Scan(&streams)
		return streams, err
	})
	if err := p.Primary.Set(t.Context(), "synchronous_standby_names", value); err != nil {
		t.Fatal(err)
	}
}
