package pgtext

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// SetOnConnect makes each connection of config run SET statements once it has logged in. A setting that relay depends on needs
// that: some proxies, such as Neon's, drop startup parameters without an error.
func SetOnConnect(config *pgconn.Config, statements string) {
	before := config.AfterConnect
	config.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		if before != nil {
			if err := before(ctx, conn); err != nil {
				return err
			}
		}
		return conn.Exec(ctx, statements).Close()
	}
}

// SetTimeout returns the statement that sets one of the server's timeouts for the session.
func SetTimeout(name string, d time.Duration) string {
	return fmt.Sprintf("SET %s = %d;", name, d.Milliseconds())
}
