package watcher

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
)

// sessionSettings make a query fail if a policy would hide rows from it, which would look lost. And a query that waits
// for one table while it has locked another gives up before PostgreSQL would cancel a migration for that deadlock.
const sessionSettings = "SET row_security = off; SET lock_timeout = '500ms';"

// lifetime bounds the use of a connection. After a failover the address can lead to another server, while the former
// primary still answers, and has all the records that were lost.
const lifetime = 4 * time.Minute

// database keeps a connection to the consumer's database between rounds. It belongs to one goroutine.
type database struct {
	config        servers.Config
	conn          *pgx.Conn // nil while there is none
	stopKeepAlive func()
	connected     time.Time
	found         bool // the inbox's tables have been read at least once
}

// connect logs in unless the connection is young and still answers. A pooler may have closed it during the pause.
func (d *database) connect(ctx context.Context) error {
	if time.Since(d.connected) < lifetime && d.answers(ctx) {
		return nil
	}
	d.close(ctx)
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	conn, err := d.config.Connect(ctx)
	if err != nil {
		return explain("cannot connect to the consumer's database at "+d.config.Where(), err)
	}
	d.conn = conn
	d.connected = time.Now()
	d.stopKeepAlive = pgtext.KeepAlive(conn.PgConn())
	return nil
}

func (d *database) answers(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	return d.conn != nil && d.conn.Ping(ctx) == nil
}

func (d *database) close(ctx context.Context) {
	if d.conn == nil {
		return
	}
	servers.HangUp(ctx, d.conn)
	d.stopKeepAlive()
	d.conn = nil
}

// misconfigured reports whether an error shows a wrong login or a wrong database, before the inbox was ever found.
func (d *database) misconfigured(err error) bool {
	if err == nil || d.found {
		return false
	}
	_, atLogin := errors.AsType[*pgconn.ConnectError](err)
	refused := atLogin && slot.Permanent(err)
	return refused || untrusted(err) || errors.Is(err, errNoInbox)
}

// identitySelect names every column that a comparison reads, so that a missing table or privilege shows before the
// first event. It reads no row. The connection has the role's search_path, so each function names its schema.
const identitySelect = `SELECT pg_catalog.pg_is_in_recovery(),
		pg_catalog.concat_ws(' ', extract(epoch FROM pg_catalog.pg_postmaster_start_time()),
		(SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()),
		'processed_events'::regclass::oid, pg_catalog.pg_relation_filenode('processed_events'))
	WHERE NOT EXISTS (SELECT p.consumer, p.event_id, p.processed_at, d.consumer, d.event_id, d.attempts, d.failed_at, d.reason,
			h.consumer, h.event_id, h.due_at, x.consumer, x.event_id, x.discarded_at, c.*, z.*, e.*
		FROM processed_events p, inbox_dead d, inbox_held h, inbox_discarded x, inbox_consumers c, inbox_horizons z, inbox_expired e
		WHERE false)`

// identify connects if necessary, and returns a text that changes with a failover, a restart or a restore. It fails
// unless the connection sees all records of the inbox.
func (d *database) identify(ctx context.Context) (identity string, err error) {
	if err := d.connect(ctx); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	var standby bool
	err = d.conn.QueryRow(ctx, identitySelect).Scan(&standby, &identity)
	if err == nil && standby {
		err = errStandby
	}
	if err != nil {
		d.close(ctx) // a new login can reach the primary, or get the role's corrected search_path
		return "", explainRead(d.config.Where(), err)
	}
	d.found = true
	return identity, nil
}
