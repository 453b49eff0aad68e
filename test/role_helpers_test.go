package test

import (
	"context"
	"errors"
	"net/url"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// leastRole makes a role that may replicate, and read and delete events. as is the flag with which a command connects as this role.
func leastRole(t *testing.T, w *harness.World) (role, as string) {
	t.Helper()
	role = sandbox.Name(t)
	w.Exec(`CREATE ROLE ` + role + ` LOGIN REPLICATION PASSWORD 'least'`)
	t.Cleanup(func() { // the server is shared
		ctx := context.WithoutCancel(t.Context())
		conn, err := pgx.Connect(ctx, w.Database) // after a restart of the server, w.Conn is closed first
		if err == nil {
			_, err = conn.Exec(ctx, `DROP OWNED BY `+role+`; DROP ROLE `+role)
			err = errors.Join(err, conn.Close(ctx))
		}
		if err != nil {
			t.Error(err)
		}
	})
	w.Exec(`GRANT SELECT, DELETE ON outbox TO ` + role)
	login, err := url.Parse(w.Database)
	if err != nil {
		t.Fatal(err)
	}
	login.User = url.UserPassword(role, "least")
	return role, "--database-url=" + login.String()
}
