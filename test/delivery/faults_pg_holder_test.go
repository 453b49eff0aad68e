package delivery

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// vanish has all present connections of a proxy lose every message, in both directions and without an end: half-open. New
// ones work.
func vanish(p *sandbox.Proxy) {
	var newest atomic.Int64
	var marked atomic.Bool
	p.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		number := int64(m.Connection)
		if m.Type == 0 || marked.Load() && number > newest.Load() {
			if marked.CompareAndSwap(false, true) {
				newest.Store(number - 1) // the first one that begins is the first that works
			}
			return sandbox.Forward
		}
		return sandbox.Hold // the end, too, when the server gives up
	})
}

// PostgreSQL vanishes without closing the connection. Relay gives up the connection after the session timeout, and
// opens a new one.
func TestHalfOpenConnectionIsReplaced(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const ended, silent = "session ended, a new one follows", "PostgreSQL did not answer in time"
	timeout := fixture.Unhurried(2 * time.Second)
	for _, busy := range []bool{false, true} {
		w := harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Window100ms})
		watch := w.Watch()
		defer watch.Stop()
		relay := w.Start("--session-timeout=" + timeout.String())
		fixture.Insert(w, 1, 1)
		w.WaitCount(1)
		w.WaitConfirmed()
		// A catalog check must not tell the relay that the server has given up first.
		if err := w.PGProxy.Refuse(t.Context(), true); err != nil {
			t.Fatal(err)
		}
		vanish(w.PGProxy)
		last := 4
		fixture.Insert(w, 2, last)
		if busy { // the server goes on to send, and hears nothing
			for range 20 {
				last++
				fixture.Insert(w, last, last)
				sandbox.LetPass(t, 20*time.Millisecond)
			}
		}
		relay.WaitLog(ended)
		refuse(t, w.PGProxy, false)
		w.ExpectIDs(fixture.EventIDs(1, last))
		w.WaitConfirmed()
		// The server gives up as well, which the relay cannot see: what ended the session is its own timeout.
		if n, own := harness.Lines(relay.Log(), "level=WARN", ended), harness.Lines(relay.Log(), ended, silent); n != 1 || own != 1 {
			t.Errorf("it says %d times that the session ended, %d times by the relay's own timeout", n, own)
		}
		harness.Stopped(t, relay)
		if pids := watch.Holders(); len(pids) != 2 {
			t.Errorf("the slot was held by %v, want two walsenders, one after the other", pids)
		}
	}
}

// Another program holds the slot. Relay waits, and takes the slot when it is free.
func TestRelayWaitsForSlotHeldByAnotherProgram(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	holder := hold(t, w)
	fixture.Insert(w, 1, 3)
	relay := w.Start()
	relay.WaitLog("standing by")
	pid := fmt.Sprintf("pid %d", holder.PID())
	harness.Says(t, "the relay", relay.Log(), pid, "some_tool")
	said := harness.Lines(relay.Log())
	sandbox.LetPass(t, 4*time.Second)
	if n := harness.Lines(relay.Log()) - said; n != 0 {
		t.Errorf("%d more lines:\n%s", n, relay.Log())
	}
	code, stdout, _ := w.Do("status")
	harness.Says(t, "status", stdout, fmt.Sprint(holder.PID()))
	t.Logf("status: exit %d\n%s", code, stdout)
	if pids := watch.Holders(); len(pids) != 1 || pids[0] != int32(holder.PID()) {
		t.Errorf("the slot was held by %v, want only pid %d", pids, holder.PID())
	}
	if n := w.Count(); n != 0 {
		t.Errorf("%d messages", n)
	}
	if err := holder.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.ExpectIDs(fixture.EventIDs(1, 3))
	harness.Stopped(t, relay)
}

// hold streams from the slot as another program does, without a word back, until it is closed.
func hold(t *testing.T, w *harness.World) *pgconn.PgConn {
	t.Helper()
	config, err := pgconn.ParseConfig(w.Database)
	if err != nil {
		t.Fatal(err)
	}
	config.RuntimeParams["replication"] = "database"
	config.RuntimeParams["application_name"] = "some_tool"
	conn, err := pgconn.ConnectConfig(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	err = pglogrepl.StartReplication(t.Context(), conn, w.Slot, 0, pglogrepl.StartReplicationOptions{
		Mode: pglogrepl.LogicalReplication, PluginArgs: []string{"proto_version '1'", "publication_names '" + w.Publication + "'"},
	})
	if err != nil {
		t.Fatal(err)
	}
	return conn
}

// A frozen relay holds the slot until its session timeout has passed. Then a new relay takes over.
func TestNewRelayReplacesFrozenRelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	timeout := fixture.Unhurried(3 * time.Second)
	w := harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Window100ms})
	w.Exec(`ALTER DATABASE ` + fixture.Ident(databaseName(w)) + ` SET log_statement = 'all'`)
	old := w.Start("--session-timeout=" + timeout.String())
	fixture.Insert(w, 1, 1)
	w.WaitCount(1)
	w.WaitConfirmed()
	relay := w.Start() // as after a restart of a deployment that could not end the old one
	relay.WaitLog("standing by")
	if err := old.Freeze(t.Context()); err != nil {
		t.Fatal(err)
	}
	fixture.Insert(w, 2, 4)
	w.ExpectIDs(fixture.EventIDs(1, 4))
	// PostgreSQL ends the session by the timeout that the relay has set.
	log := strings.Join(serverLog(t, "@"+databaseName(w)+" "), "")
	for _, text := range []string{
		fmt.Sprintf("set_config('wal_sender_timeout', '%d'", timeout.Milliseconds()),
		"terminating walsender process due to replication timeout",
	} {
		if !strings.Contains(log, text) {
			t.Errorf("PostgreSQL's log lacks %s", text)
		}
	}
	if n := harness.Lines(relay.Log(), "standing by"); n != 1 {
		t.Errorf("it says %d times that it stands by", n)
	}
	harness.Stopped(t, relay)
	old.Crash()
}
