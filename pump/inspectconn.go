package pump

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/servers"
)

const (
	// spareConnections must be free beside a kept connection. That leaves room for a repair, its lock guard, and the
	// other work of two relays.
	spareConnections = 10
	// recountAfter is the pause after a count that has found too few, since counting costs CPU time, too.
	recountAfter = time.Minute
	// renewAfter is the age at which a kept connection is replaced. The new one has the role's present settings, and a
	// plan for the catalog's present size.
	renewAfter = 10 * time.Minute
)

// inspectConn is the connection of the periodic inspection, and of a standby's polls. Planning the inspection in a new
// server process costs ten times as much as running it, so the connection is kept while the server has enough others.
// It belongs to the leader's check while one runs, and otherwise to the loop.
type inspectConn struct {
	pollConn
	scarceAt time.Time // when too few connections were last found free
}

// inspect runs an inspection. It leaves the connection open, for polls and then for keepOrClose.
func (c *inspectConn) inspect(ctx context.Context, p *Pump, question func(context.Context, *pgx.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, p.askTimeout)
	defer cancel()
	if err := c.logIn(ctx, p); err != nil {
		c.close(ctx)
		return err
	}
	return c.ask(ctx, p, question)
}

// logIn always opens a connection, because only a login finds a smart shutdown, a refused password or a new primary.
// If a kept connection is as good as the new one, it goes on with the kept one.
func (c *inspectConn) logIn(ctx context.Context, p *Pump) error {
	c.closeUnlessKept(ctx)
	fresh, err := p.connect(ctx)
	if err != nil {
		return err
	}
	if c.conn != nil && interchangeable(ctx, c.conn, fresh, p.askTimeout/5) {
		servers.HangUp(ctx, fresh)
		return nil
	}
	return c.adopt(ctx, fresh)
}

// keepOrClose keeps the connection for the next inspection if enough others are free. Behind a pooler it never does:
// the pool may be small, and the server process with the plan is not this client's.
func (c *inspectConn) keepOrClose(ctx context.Context, p *Pump) {
	defer c.closeUnlessKept(ctx)
	now := time.Now()
	if c.conn == nil || pgtext.Pooled(c.conn.PgConn()) || c.scarce(now) {
		return
	}
	var free int64
	err := c.ask(ctx, p, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, servers.FreeConnectionsSQL, pgx.QueryExecModeExec).Scan(&free)
	})
	if err != nil || free < spareConnections { // the inspection has succeeded all the same
		c.scarceAt = now
		return
	}
	pgtext.MarkLongLived(c.conn.PgConn())
}

func (c *inspectConn) scarce(now time.Time) bool { return now.Sub(c.scarceAt) < recountAfter }

// kept reports whether the connection stays open for the next inspection.
func (c *inspectConn) kept(now time.Time) bool {
	if c.conn == nil || !pgtext.LongLived(c.conn.PgConn()) {
		return false
	}
	return !c.scarce(now) && now.Sub(c.openedAt) < renewAfter
}

func (c *inspectConn) closeUnlessKept(ctx context.Context) {
	if !c.kept(time.Now()) {
		c.close(ctx)
	}
}

// interchangeable reports whether a kept connection has the same login and the same server as a fresh one. It must
// answer within patience, so that a silent one leaves time to inspect on the other.
func interchangeable(ctx context.Context, kept, fresh *pgx.Conn, patience time.Duration) bool {
	if loginOf(kept) != loginOf(fresh) {
		return false
	}
	brief, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	started := serverStart(brief, kept)
	return started != "" && started == serverStart(ctx, fresh)
}

// login has what can change between two logins of one process, through the choice among several hosts, a service file,
// a hook or ALTER ROLE. The role's other settings wait for renewAfter.
type login struct {
	host, database, user string
	port                 uint16
	readOnly             string
}

func loginOf(conn *pgx.Conn) login {
	config := conn.Config()
	return login{
		host: config.Host, port: config.Port, database: config.Database, user: config.User,
		readOnly: conn.PgConn().ParameterStatus("default_transaction_read_only"),
	}
}

// serverStart returns the start time of a connection's server, which tells two servers behind one address apart. It is
// empty if the server does not answer.
func serverStart(ctx context.Context, conn *pgx.Conn) string {
	row, err := simpleRow(ctx, conn, "SELECT pg_catalog.pg_postmaster_start_time()")
	if err != nil || row == nil {
		return ""
	}
	return string(row[0])
}
