package harness

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// StandbyPair is a primary with a hot standby that keeps a copy of the failover slots.
type StandbyPair struct {
	Primary, Standby *sandbox.Postgres
}

// StandbySlot is the physical slot that the standby reads from, and the application_name by which the primary knows it.
const StandbySlot = "standby_1"

// StartFailoverPair makes a StandbyPair of the newest version, which has failover slots from 17 on.
func StartFailoverPair(t *testing.T) StandbyPair {
	t.Helper()
	majors := sandbox.Majors(t)
	major := majors[len(majors)-1]
	if major < 17 {
		t.Skipf("PostgreSQL %d is the newest here: it has no failover slots", major)
	}
	return StartStandbyPair(t, major)
}

// StartStandbyPair makes a StandbyPair. The standby is a copy of the stopped primary: no other tool is needed.
func StartStandbyPair(t *testing.T, major int) StandbyPair {
	t.Helper()
	p := StandbyPair{Primary: PostgresOf(t, major, nil), Standby: PostgresOf(t, major, nil)}
	conn := sandbox.Connect(t, p.Primary.URL("postgres"))
	if _, err := conn.Exec(t.Context(), `SELECT pg_create_physical_replication_slot($1)`, StandbySlot); err != nil {
		t.Fatal(err)
	}
	for _, pg := range []*sandbox.Postgres{p.Standby, p.Primary} {
		StopPostgres(t, pg, sandbox.Fast)
	}
	from, to := DataFolder(p.Primary), DataFolder(p.Standby)
	if err := os.RemoveAll(to); err != nil {
		t.Fatal(err)
	}
	CopyFolder(t, from, to)
	appendTo(t, filepath.Join(to, "standby.signal"), "")
	appendTo(t, filepath.Join(to, "postgresql.conf"), fmt.Sprintf(`
primary_conninfo = 'host=%s port=%d user=%s password=%s dbname=postgres application_name=%[5]s'
primary_slot_name = '%[5]s'
hot_standby_feedback = on
wal_receiver_status_interval = 1s
unix_socket_directories = '%[6]s'
`, p.Primary.Host(), p.Primary.Port(), sandbox.Superuser, p.Primary.Password(), StandbySlot, p.Standby.SocketDir()))
	for _, pg := range []*sandbox.Postgres{p.Primary, p.Standby} {
		if err := pg.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	return p
}

// World returns a world on the primary, without a slot.
func (p StandbyPair) World(t *testing.T) *World {
	t.Helper()
	w := New(t, Config{
		ProductionTimeouts: true, Postgres: p.Primary, Stream: Window100ms, NoSlot: true,
	})
	t.Cleanup(func() { // for what tidies up after the world
		if err := p.Primary.Start(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return w
}

// On returns the URL of a primary's database on the standby.
func (p StandbyPair) On(database string) string {
	return strings.Replace(database, p.Primary.Addr(), p.Standby.Addr(), 1)
}

// Connect opens a connection to a database of the primary on the standby, as soon as that has it. It has the primary's
// passwords.
func (p StandbyPair) Connect(t *testing.T, database string) *pgx.Conn {
	t.Helper()
	url := p.On(database)
	sandbox.WaitFor(t, Limit, "the standby has the database", func() (bool, error) {
		conn, err := pgx.Connect(t.Context(), url)
		if err == nil {
			err = conn.Close(t.Context())
		}
		return err == nil, err
	})
	return sandbox.Connect(t, url)
}

// WaitSynced waits until the standby has a copy of the slot that survives a promotion.
func (p StandbyPair) WaitSynced(t *testing.T, w *World, standby *pgx.Conn) {
	t.Helper()
	sandbox.WaitFor(t, Limit, "the standby has the slot", func() (bool, error) {
		w.Exec(`SELECT pg_log_standby_snapshot()`) // its position moves only with such a record
		// The standby's own worker does this too, after naps of up to 30 s.
		if _, err := standby.Exec(t.Context(), `SELECT pg_sync_replication_slots()`); err != nil {
			return false, err
		}
		var n int
		err := standby.QueryRow(t.Context(), `SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1 AND synced AND NOT temporary`,
			w.Slot).Scan(&n)
		return n == 1, err
	})
}

// Promote makes the standby the primary, and leads the relay's connections there.
func (p StandbyPair) Promote(t *testing.T, w *World, standby *pgx.Conn) {
	t.Helper()
	var done bool
	if err := standby.QueryRow(t.Context(), `SELECT pg_promote()`).Scan(&done); err != nil || !done {
		t.Fatalf("promote: %t, %v", done, err)
	}
	w.Conn = standby
}
