package test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// standbyPair is a primary with a hot standby that keeps a copy of the failover slots.
type standbyPair struct {
	primary, standby *sandbox.Postgres
}

// standbySlot is the physical slot that the standby reads from, and the application_name by which the primary knows it.
const standbySlot = "standby_1"

// startFailoverPair makes a standbyPair of the newest version, which has failover slots from 17 on.
func startFailoverPair(t *testing.T) standbyPair {
	t.Helper()
	majors := sandbox.Majors(t)
	major := majors[len(majors)-1]
	if major < 17 {
		t.Skipf("PostgreSQL %d is the newest here: it has no failover slots", major)
	}
	return startStandbyPair(t, major)
}

// startStandbyPair makes a standbyPair. The standby is a copy of the stopped primary: no other tool is needed.
func startStandbyPair(t *testing.T, major int) standbyPair {
	t.Helper()
	p := standbyPair{primary: postgresOf(t, major, nil), standby: postgresOf(t, major, nil)}
	conn := connectTo(t, p.primary.URL("postgres"))
	if _, err := conn.Exec(t.Context(), `SELECT pg_create_physical_replication_slot($1)`, standbySlot); err != nil {
		t.Fatal(err)
	}
	for _, pg := range []*sandbox.Postgres{p.standby, p.primary} {
		stopPostgres(t, pg, sandbox.Fast)
	}
	from, to := dataFolder(p.primary), dataFolder(p.standby)
	if err := os.RemoveAll(to); err != nil {
		t.Fatal(err)
	}
	copyFolder(t, from, to)
	appendTo(t, filepath.Join(to, "standby.signal"), "")
	appendTo(t, filepath.Join(to, "postgresql.conf"), fmt.Sprintf(`
primary_conninfo = 'host=%s port=%d user=%s password=%s dbname=postgres application_name=%[5]s'
primary_slot_name = '%[5]s'
hot_standby_feedback = on
wal_receiver_status_interval = 1s
unix_socket_directories = '%[6]s'
`, p.primary.Host(), p.primary.Port(), sandbox.Superuser, p.primary.Password(), standbySlot, p.standby.SocketDir()))
	for _, pg := range []*sandbox.Postgres{p.primary, p.standby} {
		if err := pg.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	return p
}

// appendTo adds text to a file, which belongs to the owner of its folder then.
func appendTo(t *testing.T, path, text string) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteString(text)
	if closeErr := f.Close(); err == nil {
		err = closeErr
	}
	info, statErr := os.Stat(filepath.Dir(path))
	if err == nil {
		err = statErr
	}
	if err == nil {
		owner := info.Sys().(*syscall.Stat_t)
		err = os.Chown(path, int(owner.Uid), int(owner.Gid))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// world is one on the primary, without a slot.
func (p standbyPair) world(t *testing.T) *harness.World {
	t.Helper()
	w := harness.New(t, harness.Config{
		ProductionTimeouts: true, Postgres: p.primary, Stream: window100ms, NoSlot: true,
	})
	t.Cleanup(func() { // for what tidies up after the world
		if err := p.primary.Start(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return w
}

// on returns the URL of a primary's database on the standby.
func (p standbyPair) on(database string) string {
	return strings.Replace(database, p.primary.Addr(), p.standby.Addr(), 1)
}

// connect opens a connection to a database of the primary on the standby, as soon as that has it. It has the primary's
// passwords.
func (p standbyPair) connect(t *testing.T, database string) *pgx.Conn {
	t.Helper()
	url := p.on(database)
	sandbox.WaitFor(t, harness.Limit, "the standby has the database", func() (bool, error) {
		conn, err := pgx.Connect(t.Context(), url)
		if err == nil {
			err = conn.Close(t.Context())
		}
		return err == nil, err
	})
	return connectTo(t, url)
}

// waitSynced waits until the standby has a copy of the slot that survives a promotion.
func (p standbyPair) waitSynced(t *testing.T, w *harness.World, standby *pgx.Conn) {
	t.Helper()
	sandbox.WaitFor(t, harness.Limit, "the standby has the slot", func() (bool, error) {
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

// promote makes the standby the primary, and leads the relay's connections there.
func (p standbyPair) promote(t *testing.T, w *harness.World, standby *pgx.Conn) {
	t.Helper()
	var done bool
	if err := standby.QueryRow(t.Context(), `SELECT pg_promote()`).Scan(&done); err != nil || !done {
		t.Fatalf("promote: %t, %v", done, err)
	}
	w.Conn = standby
}
