package pgtext

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// scriptKey names the statements that a connection has collected, in its custom data.
const scriptKey = "relay.script"

// SetOnConnect makes each connection of config [Apply] a script once it has logged in. A setting that relay depends on
// needs that: some proxies, such as Neon's, drop startup parameters without an error.
//
// The scripts of several calls apply in the order of the calls, and the last call sends them all in one round trip.
func SetOnConnect(config *pgconn.Config, statements string) {
	earlier := config.AfterConnect
	config.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error {
		// Each call wraps the hook of the one before, so the last call's hook is entered first. It creates the script,
		// which tells the inner hooks that they only have to add to it.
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
		return Apply(ctx, conn, script.String())
	}
}

// Apply changes settings for all later statements of a connection. The script consists of "SET name = value;" and
// "RESET name;". Nothing else in relay may change a setting for longer than a transaction.
//
// Behind a pooler the server's session is the next client's, too. There Apply leaves the session alone, and the
// connection begins each of its transactions with the settings instead: see [Pooled].
func Apply(ctx context.Context, conn *pgconn.PgConn, script string) error {
	changes, err := parseScript(script, majorVersion(conn))
	if err != nil || len(changes) == 0 {
		return err
	}
	if !Pooled(conn) {
		if own, err := setIfOwnSession(ctx, conn, changes); own || err != nil {
			return err
		}
		interpose(conn) // a pooler is found, and Pooled is true from now on
	}
	return interposed(conn).change(ctx, conn, changes)
}

// setIfOwnSession applies the changes to the session if no pooler may share it, and reports whether it has done so. The
// session is the connection's own if the server's process id is the one from the login: a pooler makes that one up,
// since it does not know yet which server process will answer. No pooler shares a walsender either.
func setIfOwnSession(ctx context.Context, conn *pgconn.PgConn, changes []setting) (own bool, err error) {
	// The last statement applies the settings only if its WHERE holds, so its row count tells whether it did.
	sql := fmt.Sprintf("SET LOCAL search_path = pg_catalog; SELECT pg_backend_pid(); %s WHERE pg_backend_pid() = %d "+
		"OR pg_backend_pid() IN (SELECT pid FROM pg_stat_get_wal_senders())", selectSetConfig(changes, false), conn.PID())
	if outsideTransaction := conn.TxStatus() == 'I'; outsideTransaction {
		// The role's default still applies to this query, and a hot standby refuses a serializable one.
		sql = "SET LOCAL transaction_isolation = 'read committed'; " + sql
	}
	results, err := conn.Exec(ctx, sql).ReadAll()
	if err != nil {
		return false, err
	}
	own = results[len(results)-1].CommandTag.String() != "SELECT 0"
	if pid, err := pidIn(results); own && err == nil {
		conn.CustomData()[pidKey] = pid // saves BackendPID its round trip
	}
	return own, nil
}

// SetTimeout returns the script that sets one of the server's timeouts.
func SetTimeout(name string, d time.Duration) string {
	return fmt.Sprintf("SET %s = %d;", name, d.Milliseconds())
}

// pidKey names the process id that [Apply] has learned on the way, which saves BackendPID its round trip.
const pidKey = "relay.pid"

// BackendPID asks the server for the id of the connection's process. PgConn.PID is the id from the login, which a proxy
// may have made up.
func BackendPID(ctx context.Context, conn *pgconn.PgConn) (uint32, error) {
	if pid, known := conn.CustomData()[pidKey].(uint32); known {
		return pid, nil
	}
	results, err := conn.Exec(ctx, "SELECT pg_catalog.pg_backend_pid()").ReadAll()
	if err != nil {
		return 0, fmt.Errorf("ask for the process id: %w", err)
	}
	return pidIn(results)
}

// pidIn reads the first value that the statements have returned.
func pidIn(results []*pgconn.Result) (uint32, error) {
	for _, r := range results {
		if len(r.Rows) > 0 && len(r.Rows[0]) > 0 {
			pid, err := strconv.ParseUint(string(r.Rows[0][0]), 10, 32)
			return uint32(pid), err
		}
	}
	return 0, errors.New("unexpected response to pg_backend_pid()")
}
