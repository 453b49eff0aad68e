package inbox

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/consumer/inboxdb"
	"github.com/relay/relay/internal/sandbox"
)

func (m *consumerWorld) poolOfNew2(url string, options pgxpool.Options) *pgxpool.Pool {
	m.t.Helper()
	pool, err := pgxpool.New2(m.t.Context(), url, options)
	m.must(err)
	m.t.Cleanup(pool.Close)
	return pool
}

// Only the options have the password, so the spare connection needs them too. It has no room for the pool's minimums.
func TestServeWithAPoolOfNew2(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	var options pgxpool.Options
	options.Connection.PasswordProvider = func(context.Context, pgconn.ConnectionInfo) (string, error) {
		return m.pool.Config().ConnConfig.Password, nil
	}
	pool := m.poolOfNew2(m.asUser(sandbox.Superuser, "wrong")+"&pool_min_conns=2&pool_min_idle_conns=2", options)
	m.must(database(t, pool, sandbox.Logger(t)).Ask(t.Context(), &pgx.Batch{}))
	m.publishMany(10, 2)
	m.serve(Service{Config: Config{DB: pool}})
	m.expect(10, 2)
}

func TestPoolOfNew2BehindPgBouncer(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	m := openConsumerWorld(t)
	url := m.behindPgBouncer()
	var options pgxpool.Options
	if err := m.idleService(Config{DB: m.poolOfNew2(url, options)}).inspect(t.Context()); !errors.Is(err, ErrPooler) {
		t.Errorf("with prepared statements: %v", err)
	}
	options.Connection.DefaultQueryExecMode = new(pgx.QueryExecModeCacheDescribe)
	m.publishMany(10, 2)
	m.serve(Service{Config: Config{DB: m.poolOfNew2(url, options)}})
	m.expect(10, 2)
}

// Such a pool reports a failed connection with another type of error.
func TestFailedLoginOfAPoolOfNew2(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.exec(`REVOKE CONNECT ON DATABASE ` + m.pool.Config().ConnConfig.Database + ` FROM PUBLIC`)
	for url, down := range map[string]bool{
		m.asRole("ALL ON effects"): false,
		m.url + "&target_session_attrs=read-write&options=-cdefault_transaction_read_only%3Don": true,
	} {
		_, err := ensureTables(t.Context(), m.poolOfNew2(url, pgxpool.Options{}), m.name, sandbox.Logger(t))
		if err == nil || errors.Is(err, ErrTables) || inboxdb.Down(err) != down {
			t.Errorf("%v; want an error of the login, with an outage: %t", err, down)
		}
	}
}
