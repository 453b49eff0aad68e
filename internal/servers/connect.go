package servers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/postgres/dburl"
	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/slot"
)

// Connect connects to PostgreSQL: to the primary, if the database URL has several hosts.
func (s Config) Connect(ctx context.Context) (*pgx.Conn, error) {
	config, err := s.reparse(ctx)
	if err != nil {
		return nil, err
	}
	if len(addresses(config)) > 1 {
		return s.connectPrimary(ctx, config)
	}
	return s.dial(ctx, config)
}

// CurrentDatabase is DatabaseFor without a context. It is part of the API of balance.Config.
func (s Config) CurrentDatabase() (*pgx.ConnConfig, error) {
	return s.DatabaseFor(context.Background())
}

// DatabaseFor returns the settings of the one host that Connect would use, for a caller that connects by itself.
func (s Config) DatabaseFor(ctx context.Context) (*pgx.ConnConfig, error) {
	config, err := s.reparse(ctx)
	if err != nil {
		return nil, err
	}
	if len(addresses(config)) == 1 {
		return config, s.beforeConnect(ctx, config)
	}
	ctx, cancel := context.WithTimeout(ctx, QuestionTimeout)
	defer cancel()
	conn, err := s.connectPrimary(ctx, config)
	// A primary without a free connection still takes replication connections, which have a limit of their own. So the
	// caller gets the host that was last found writable.
	if last, known := lastPrimary.Load(where(config)); known && NoFreeConnection(err) {
		config = narrow(config, last.(address))
		return config, s.beforeConnect(ctx, config)
	}
	if err != nil {
		return nil, err
	}
	defer HangUp(ctx, conn)
	return conn.Config(), nil
}

// Setting returns a configuration whose connections also apply a script of settings at their login, at no further round
// trip.
func Setting(s Config, statements string) Config {
	earlier := s.BeforeConnect
	s.BeforeConnect = func(ctx context.Context, config *pgx.ConnConfig) (err error) {
		if earlier != nil {
			err = earlier(ctx, config)
		}
		pgtext.SetOnConnect(&config.Config, statements)
		return err
	}
	return s
}

// KeptAlive returns a configuration with which the connections of WithPostgres outlast a load balancer's idle timeout.
// It is for long comparisons, and not for a connection whose locks an idle timeout of the server must end: see
// [pgtext.KeepAlive].
func KeptAlive(s Config) Config {
	s.keepAlive = true
	return s
}

// WithPostgres runs do with a connection and closes it, even if ctx has ended.
func (s Config) WithPostgres(ctx context.Context, do func(ctx context.Context, conn *pgx.Conn) error) error {
	conn, err := s.Connect(ctx)
	if err != nil {
		return s.ConnectError(err)
	}
	if s.keepAlive {
		stop := pgtext.KeepAlive(conn.PgConn())
		defer stop()
	}
	defer HangUp(ctx, conn)
	return do(ctx, conn)
}

// reparse parses the database URL again. Each connection needs that, because a password file, a service file or
// a certificate may have changed since the start.
func (s Config) reparse(ctx context.Context) (*pgx.ConnConfig, error) {
	return s.parse(cmp.Or(limits.Of(ctx).Connect, connectTimeout))
}

// parse is parseDatabase for a URL that was valid at the start, and explains an error accordingly.
func (s Config) parse(timeout time.Duration) (*pgx.ConnConfig, error) {
	config, err := parseDatabase(s.DatabaseURL, timeout)
	if fault, ok := errors.AsType[*fs.PathError](err); ok {
		return nil, fmt.Errorf("a file that the database URL names can no longer be read: %w", fault)
	}
	if err != nil { // other errors may quote a password
		return nil, errors.New("the database URL can no longer be used: " +
			"a file that it names has changed; check the service file and the certificates")
	}
	return config, nil
}

// beforeConnect runs the caller's hook, if there is one, within the connect timeout. The hook may change config.
func (s Config) beforeConnect(ctx context.Context, config *pgx.ConnConfig) error {
	if s.BeforeConnect == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, config.ConnectTimeout)
	defer cancel()
	if err := s.BeforeConnect(ctx, config); err != nil {
		return fmt.Errorf("BeforeConnect: %w", err)
	}
	return nil
}

// dial runs the BeforeConnect hook, and connects to a single host. To a refused login it adds what is known about the
// password's source.
func (s Config) dial(ctx context.Context, config *pgx.ConnConfig) (*pgx.Conn, error) {
	if err := s.beforeConnect(ctx, config); err != nil {
		return nil, err
	}
	conn, err := pgx.ConnectConfig(ctx, config)
	if slot.IsRefused(err) {
		if advice := dburl.PassfileAdvice(config); advice != "" {
			e := Explain("cannot connect to PostgreSQL at "+where(config), err)
			e.Fix += "\n" + advice
			return nil, e
		}
	}
	return conn, err
}

// FreeConnectionsSQL is a query for how many further connections the session's role can open, under the limits of the
// server, the role and the database. It needs no privilege.
const FreeConnectionsSQL = `SELECT least(current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
			- coalesce(current_setting('reserved_connections', true)::int, 0) - count(*),
		nullif(max(r.rolconnlimit), -1) - count(*) FILTER (WHERE a.usesysid = r.oid),
		nullif(max(d.datconnlimit), -1) - count(*) FILTER (WHERE a.datid = d.oid))
	FROM pg_stat_get_activity(NULL) a, pg_roles r, pg_database d
	WHERE a.datid IS NOT NULL AND a.usesysid IS NOT NULL AND r.rolname = session_user AND d.datname = current_database()`

// NoFreeConnection reports whether a server has refused a login because of a limit on connections.
func NoFreeConnection(err error) bool {
	refusal, is := errors.AsType[*pgconn.PgError](err)
	return is && refusal.Code == "53300" // too_many_connections
}

// HangUp closes a connection, even if ctx has ended.
func HangUp(ctx context.Context, conn *pgx.Conn) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = conn.Close(ctx) // the work is done
}

// ConnectError explains why there is no connection to PostgreSQL.
func (s Config) ConnectError(err error) error {
	e := Explain("cannot connect to PostgreSQL at "+s.Where(), err)
	if !s.DatabaseGiven {
		e.Fix = strings.TrimPrefix(e.Fix+"\nno --database-url was given: these are libpq's defaults and PG* variables", "\n")
	}
	return e
}

// Where returns host:port/database, with all hosts, and never a user or a password.
func (s Config) Where() string {
	config, err := s.parsed()
	if err != nil {
		return "the database URL"
	}
	return where(config)
}

// parsed returns Database, or parses the URL if that is nil: a Go program can set only DatabaseURL.
func (s Config) parsed() (*pgx.ConnConfig, error) {
	if s.Database != nil {
		return s.Database, nil
	}
	return s.parse(connectTimeout)
}

func where(c *pgx.ConnConfig) string {
	var hosts []string
	for _, at := range addresses(c) {
		hosts = append(hosts, at.String())
	}
	return strings.Join(hosts, ",") + "/" + cmp.Or(c.Database, c.User) // PostgreSQL's own default
}
