package pump

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// inspector makes a leader's inspections one by one, as an ordinary role and through a proxy.
type inspector struct {
	*Pump
	t     *testing.T
	admin *pgx.Conn
	role  string
	proxy *sandbox.Proxy
	url   string // for the next login

	logins int
	usedOn *pgx.Conn // by the last inspection
}

func newInspector(t *testing.T) *inspector {
	t.Helper()
	pg := sandbox.PG(t)
	i := &inspector{t: t, role: sandbox.Name(t)}
	i.admin = i.createRoleOn(pg)
	var err error
	i.proxy, err = sandbox.StartProxy(t.Context(), pg.Addr())
	i.must(err)
	t.Cleanup(func() { _ = i.proxy.Close() })
	i.url = "postgres://" + i.role + ":secret@" + i.proxy.Addr() + "/postgres?sslmode=disable"
	i.Pump = New(Config{
		Slot: slot.Config{Slot: "s", Publication: "p", Tables: []outbox.Table{{Schema: "public", Name: "outbox"}}},
		Inspected: func(_ context.Context, conn *pgx.Conn, _ slot.State) error {
			i.usedOn = conn
			return nil
		},
	}, func() (*pgx.ConnConfig, error) {
		i.logins++
		return pgx.ParseConfig(i.url)
	}, sandbox.Logger(t))
	i.askTimeout = sandbox.Patience
	t.Cleanup(func() { i.inspections.close(t.Context()) })
	return i
}

func (i *inspector) must(err error) {
	i.t.Helper()
	if err != nil {
		i.t.Fatal(err)
	}
}

func (i *inspector) createRoleOn(pg *sandbox.Postgres) (admin *pgx.Conn) {
	i.t.Helper()
	admin, err := pgx.Connect(i.t.Context(), pg.URL("postgres"))
	i.must(err)
	i.t.Cleanup(func() { servers.HangUp(i.t.Context(), admin) })
	_, err = admin.Exec(i.t.Context(), `CREATE ROLE `+i.role+` LOGIN PASSWORD 'secret'`)
	i.must(err)
	return admin
}

func (i *inspector) exec(sql string) {
	i.t.Helper()
	_, err := i.admin.Exec(i.t.Context(), strings.ReplaceAll(sql, "{role}", i.role))
	i.must(err)
}

// next makes an inspection, which must succeed with exactly one login, and returns the connection that it has used.
func (i *inspector) next() *pgx.Conn {
	i.t.Helper()
	i.logins = 0
	_, err := i.inspectBeside(i.t.Context(), walsender{})
	i.must(err)
	if i.logins != 1 {
		i.t.Errorf("an inspection has logged in %d times", i.logins)
	}
	return i.usedOn
}

// awaitSessions waits until the server has so many sessions of the role.
func (i *inspector) awaitSessions(n int) {
	i.t.Helper()
	sandbox.WaitFor(i.t, sandbox.Patience, fmt.Sprint(n, " sessions"), func() (yes bool, err error) {
		err = i.admin.QueryRow(i.t.Context(), `SELECT count(*) = $1 FROM pg_stat_activity WHERE usename = $2`, n, i.role).Scan(&yes)
		return yes, err
	})
}

func TestInspectionsShareAConnectionAndOneStatement(t *testing.T) {
	t.Parallel()
	i := newInspector(t)
	kept := i.next()
	if i.next() != kept {
		t.Fatal("the second inspection has another connection")
	}
	row, err := simpleRow(t.Context(), kept, `SELECT count(*), current_setting('idle_session_timeout') FROM pg_prepared_statements`)
	i.must(err)
	if string(row[0]) != "1" || string(row[1]) != "15s" {
		t.Errorf("%s prepared statements, and an idle timeout of %s", row[0], row[1])
	}
	i.awaitSessions(1)
}

func TestKeptConnectionIsReplacedWithinOneInspection(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, change := range map[string]func(*inspector){
		"it is old": func(i *inspector) { i.inspections.openedAt = time.Now().Add(-renewAfter) },
		"a job has ended it": func(i *inspector) {
			i.exec(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{role}'`)
			i.awaitSessions(0)
		},
		"it is silent": func(i *inspector) {
			i.askTimeout = pollConnTimeout - time.Second // the inspection must not wait until the server ends it
			i.proxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
				if m.Connection == 1 {
					return sandbox.Drop
				}
				return sandbox.Forward
			})
		},
		"the role is read-only": func(i *inspector) { i.exec(`ALTER ROLE {role} SET default_transaction_read_only = on`) },
		"another address of the server": func(i *inspector) {
			i.url = strings.Replace(i.url, i.proxy.Addr(), sandbox.PG(i.t).Addr(), 1)
		},
		"another server at the address": func(i *inspector) {
			other, err := sandbox.StartPostgres(i.t.Context(), sandbox.PostgresConfig{Major: sandbox.PG(i.t).Major()})
			sandbox.Require(i.t, err)
			i.t.Cleanup(func() { _ = other.Close() })
			i.createRoleOn(other)
			i.proxy.SetTarget(other.Addr())
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			i := newInspector(t)
			kept := i.next()
			if kept.IsClosed() {
				t.Fatal("the connection is not kept")
			}
			change(i)
			if i.next() == kept || !kept.IsClosed() {
				t.Error("the connection has stayed")
			}
		})
	}
}

func TestRefusedLoginClosesTheKeptConnection(t *testing.T) {
	t.Parallel()
	i := newInspector(t)
	kept := i.next()
	i.exec(`ALTER ROLE {role} PASSWORD 'rotated'`)
	if _, err := i.inspectBeside(t.Context(), walsender{}); !slot.IsRefused(err) || !kept.IsClosed() {
		t.Errorf("the inspection ends with %v, and the connection is closed: %t", err, kept.IsClosed())
	}
}

func TestConnectionIsKeptOnlyWhileTenMoreAreFree(t *testing.T) {
	t.Parallel()
	i := newInspector(t)
	i.exec(`ALTER ROLE {role} CONNECTION LIMIT 11`)
	if i.next().IsClosed() {
		t.Error("ten more are free, and the connection is closed")
	}
	i.exec(`ALTER ROLE {role} CONNECTION LIMIT 10`)
	if !i.next().IsClosed() {
		t.Error("nine more are free, and the connection stays")
	}
	i.exec(`ALTER ROLE {role} CONNECTION LIMIT -1`)
	if !i.next().IsClosed() {
		t.Error("the relay has counted again at once")
	}
	i.inspections.scarceAt = time.Now().Add(-time.Minute)
	if i.next().IsClosed() {
		t.Error("the relay has not counted again after a minute")
	}
}

func TestNothingIsKeptBehindAPooler(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	i := newInspector(t)
	i.url = sandbox.Pooled(t, i.url)
	for range 3 { // a statement that the second had prepared would fail the third
		if !i.next().IsClosed() {
			t.Error("the connection stays")
		}
	}
}
