package pgtext

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// scriptKey names the statements that a connection has collected, in its custom data.
const scriptKey = "relay.script"

// SetOnConnect makes each connection of config run statements, each ended by a semicolon, once it has logged in. A setting that
// relay depends on needs that: some proxies, such as Neon's, drop startup parameters without an error.
//
// The statements of several calls run in the order of the calls, and the last call sends them all in one round trip.
func SetOnConnect(config *pgconn.Config, statements string) {
	earlier := config.AfterConnect
	config.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		script, laterCallSends := conn.CustomData()[scriptKey].(*strings.Builder)
		if !laterCallSends {
			script = &strings.Builder{}
			conn.CustomData()[scriptKey] = script
			defer delete(conn.CustomData(), scriptKey)
		}
		if earlier != nil {
			if err := earlier(ctx, conn); err != nil {
				return err
			}
		}
		script.WriteString(statements)
		if laterCallSends {
			return nil
		}
		return conn.Exec(ctx, script.String()).Close()
	}
}

// SetTimeout returns the statement that sets one of the server's timeouts for the session.
func SetTimeout(name string, d time.Duration) string {
	return fmt.Sprintf("SET %s = %d;", name, d.Milliseconds())
}
