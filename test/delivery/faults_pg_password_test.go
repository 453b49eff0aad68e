package delivery

import (
	"context"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A password changes while relays run: the session of the leader lives on, and whoever connects reads the password file again.
func TestPasswordChanges(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	role, file := sandbox.Name(t), filepath.Join(t.TempDir(), "pgpass")
	quoted := pgx.Identifier{role}.Sanitize()
	w.Exec("CREATE ROLE " + quoted + " LOGIN REPLICATION PASSWORD 'first'")
	t.Cleanup(func() { _, _ = w.Conn.Exec(context.Background(), "DROP ROLE "+quoted) })
	tell := func(password string) {
		t.Helper()
		if err := os.WriteFile(file, []byte("*:*:*:*:"+password+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	tell("first")
	database, err := url.Parse(w.Database)
	if err != nil {
		t.Fatal(err)
	}
	database.Host, database.User = w.PGProxy.Addr(), url.User(role)
	database.RawQuery += "&passfile=" + url.QueryEscape(file)
	flag := "--database-url=" + database.String()

	leader := w.Start(flag)
	harness.Leads(t, leader)
	standby := w.Start(flag)
	standby.WaitLog("standing by")
	w.Exec("ALTER ROLE " + quoted + " PASSWORD 'second'")
	leader.WaitLog("the catalogue cannot be read")
	standby.WaitLog("password authentication failed")
	fixture.Insert(w, 1, 10)
	w.WaitCount(10)

	tell("second")
	leader.WaitLog("the catalogue can be read again")
	leader.Crash()
	fixture.Insert(w, 11, 20)
	w.ExpectIDs(fixture.EventIDs(1, 20))
	harness.Stopped(t, standby)
}

// Every kind of connection takes the password from the command: slot create's, doctor's and the session.
func TestPasswordCommand(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms, NoSlot: true})
	password := sandbox.PG(t).Password()
	database := "--database-url=" + strings.Replace(w.Database, ":"+password, "", 1) + "&connect_timeout=60"
	command := "--database-password-command=echo " + password
	w.MustDo("slot", "create", database, command)
	w.MustDo("doctor", database, command)
	relay := w.Start(database, command)
	fixture.Insert(w, 1, 3)
	w.ExpectIDs(fixture.EventIDs(1, 3))
	harness.Stopped(t, relay)
	_, _, errs := w.Do("verify", database, "--database-password-command=echo logged out >&2; false")
	harness.Says(t, "verify", errs, "--database-password-command: exit status 1: logged out")
}
