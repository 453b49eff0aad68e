package delivery

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// While the outbox is idle, relay still confirms the WAL that other tables write, so PostgreSQL can remove that WAL.
func TestIdleOutboxReleasesWALOfOtherTables(t *testing.T) {
	t.Parallel()
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{
		Settings: map[string]string{"min_wal_size": "32MB", "max_wal_size": "64MB"},
	})
	sandbox.Require(t, err)
	t.Cleanup(func() { _ = pg.Close() })
	w := harness.New(t, harness.Config{Postgres: pg})
	watch := w.Watch()
	defer watch.Stop()
	w.Exec(`CREATE TABLE neighbour (text text)`)
	relay := w.Start()
	harness.Leads(t, relay)
	before := walLSN(w)
	for range 10 {
		w.Exec(`INSERT INTO neighbour SELECT repeat('x', 1000) FROM generate_series(1, 2500)`)
	}
	after := walLSN(w)
	w.Exec(`SELECT pg_switch_wal()`)
	w.Exec(`CHECKPOINT`)

	sandbox.WaitFor(t, harness.Limit, "the noise is confirmed", func() (bool, error) { return w.ConfirmedLSN() >= after, nil })
	sandbox.WaitFor(t, harness.Limit, "the WAL of the noise is gone", func() (bool, error) {
		w.Exec(`CHECKPOINT`) // writes the running transactions, without which restart_lsn cannot move
		restart := w.LSN(`SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = $1`, w.Slot)
		var files int
		err := w.Conn.QueryRow(t.Context(), `SELECT count(*) FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'
			AND name < pg_walfile_name($1::pg_lsn) AND name >= pg_walfile_name($2::pg_lsn)`, after.String(), before.String()).Scan(&files)
		return restart >= after && files == 0, err
	})
	if n := w.Count(); n != 0 {
		t.Errorf("%d messages in the stream", n)
	}
	var rows int
	if err := w.Conn.QueryRow(t.Context(), `SELECT count(*) FROM outbox`).Scan(&rows); err != nil || rows != 0 {
		t.Errorf("%d rows in the outbox, %v", rows, err)
	}
	harness.Stopped(t, relay)
	oneHolder(t, watch)
}

// PostgreSQL sends keepalives with an LSN beyond an event that NATS has not acked. Relay must not confirm that LSN.
func TestKeepaliveDoesNotConfirmUnackedEvent(t *testing.T) {
	t.Parallel()
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	write := fixture.Neighbours(w)
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start("--session-timeout=" + fixture.Unhurried(2*time.Second).String())
	fixture.Insert(w, 1, 1)
	w.ExpectIDs(fixture.EventIDs(1, 1))
	w.WaitConfirmed()

	var limit atomic.Uint64
	var keepalives, updates atomic.Int32
	w.PGProxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		l := pglogrepl.LSN(limit.Load())
		switch {
		case l == 0:
		case m.Copy == 'k' && m.WALEnd > l:
			keepalives.Add(1)
		case m.IsStatusUpdate():
			updates.Add(1)
			if m.Flush >= l || m.Write >= l || m.Apply >= l {
				t.Errorf("the relay confirms %s/%s/%s, not less than %s, while the event before it is not stored", m.Write, m.Flush, m.Apply, l)
			}
		}
		return sandbox.Forward
	})
	w.NATSProxy.Freeze()
	fixture.Insert(w, 2, 2)
	l1 := walLSN(w)
	limit.Store(uint64(l1))
	watch.Limit(l1)
	sandbox.WaitFor(t, harness.Limit, "15 keepalives beyond the event", func() (bool, error) {
		write()
		return keepalives.Load() >= 15 && updates.Load() >= 6, nil
	})
	relay.Crash()
	oneHolder(t, watch)
	watch.Limit(0)
	limit.Store(0)
	w.NATSProxy.Thaw()
	relay = w.Start()
	fixture.Insert(w, 3, 3)
	w.ExpectIDs(fixture.EventIDs(1, 3))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
}

// Relay confirms the end of a commit record, not its start. So PostgreSQL does not send the last transaction again
// after a restart.
func TestConfirmedTransactionIsNotSentAgain(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	write := fixture.Neighbours(w)
	watch := w.Watch()
	defer watch.Stop()
	w.PGProxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		if m.Copy == 'k' {
			return sandbox.Drop // so that only the transaction itself can have moved the position
		}
		return sandbox.Forward
	})
	relay := w.Start()
	fixture.Insert(w, 1, 1)
	w.WaitCount(1)
	commit := committed(t, w, fixture.EventID(1))
	sandbox.WaitFor(t, harness.Limit, "more than the start of the commit record is confirmed", func() (bool, error) {
		return w.ConfirmedLSN() > commit, nil
	})
	for range 3 {
		harness.Stopped(t, relay)
		var rows atomic.Int32
		w.PGProxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
			if m.Pgoutput == 'I' {
				rows.Add(1)
			}
			return sandbox.Forward
		})
		relay = w.Start()
		harness.Leads(t, relay)
		fixture.NeighbourCommit(w, write)
		if n := rows.Load(); n != 0 {
			t.Errorf("the server sent %d rows again", n)
		}
	}
	w.ExpectIDs(fixture.EventIDs(1, 1))
	harness.Stopped(t, relay)
	starts(t, w, 4)
}

// While relay works through a backlog, the confirmed LSN moves forward steadily and never back. Write, flush and apply
// are always one value (I2).
func TestConfirmedLSNAdvancesWhileCatchingUp(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	const events = 1500
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	insertPaced(t, w.Conn, 1, events, 0)
	end := walLSN(w)
	watch := w.Watch()
	defer watch.Stop()
	var mu sync.Mutex
	var updates []pglogrepl.LSN
	w.PGProxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		if m.IsStatusUpdate() {
			mu.Lock()
			defer mu.Unlock()
			if m.Write != m.Flush || m.Flush != m.Apply {
				t.Errorf("I2: write %s, flush %s, apply %s", m.Write, m.Flush, m.Apply)
			}
			updates = append(updates, m.Flush)
		}
		return sandbox.Forward
	})
	w.NATSProxy.Delay(15 * time.Millisecond)
	relay := w.Start("--window=12")
	w.WaitCount(events)
	sandbox.WaitFor(t, harness.Limit, "all is confirmed", func() (bool, error) { return w.ConfirmedLSN() >= end, nil })
	harness.Stopped(t, relay)

	mu.Lock()
	defer mu.Unlock()
	moves := 0
	for i, lsn := range updates {
		if i > 0 && lsn < updates[i-1] {
			t.Errorf("I2: the relay went back from %s to %s", updates[i-1], lsn)
		}
		if i == 0 || lsn > updates[i-1] {
			moves++
		}
		if lsn >= end {
			break
		}
	}
	if moves < 3 {
		t.Errorf("the position moved %d times", moves)
	}
	if n := len(watch.Confirmed()); n < 3 {
		t.Errorf("%d confirmed LSNs were seen during the catch-up", n)
	}
	w.ExpectIDs(fixture.EventIDs(1, events))
	oneHolder(t, watch)
}
