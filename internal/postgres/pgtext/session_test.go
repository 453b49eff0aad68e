package pgtext

import (
	"context"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/sandbox"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m)) }

func TestStatementsOfSeveralCallsShareARoundTrip(t *testing.T) {
	t.Parallel()
	pg := sandbox.PG(t)
	proxy, err := sandbox.StartProxy(t.Context(), pg.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close()
	var queries atomic.Int64
	proxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		if m.ToServer && m.Type == 'Q' {
			queries.Add(1)
		}
		return sandbox.Forward
	})
	config, err := pgconn.ParseConfig(strings.Replace(pg.URL("postgres"), pg.Addr(), proxy.Addr(), 1))
	if err != nil {
		t.Fatal(err)
	}

	SetOnConnect(config, "SET TimeZone = 'Asia/Tokyo'; SET application_name = 'first';")
	inner, hooks := config.AfterConnect, 0
	config.AfterConnect = func(ctx context.Context, conn *pgconn.PgConn) error { // as an application would wrap it
		hooks++
		return inner(ctx, conn)
	}
	SetOnConnect(config, "SET application_name = 'second';")

	for connections := 1; connections <= 2; connections++ {
		conn, err := pgconn.ConnectConfig(t.Context(), config)
		if err != nil {
			t.Fatal(err)
		}
		if zone, name := conn.ParameterStatus("TimeZone"), conn.ParameterStatus("application_name"); zone != "Asia/Tokyo" || name != "second" {
			t.Errorf("the session has time zone %q and name %q", zone, name)
		}
		if queries.Load() != int64(connections) || hooks != connections {
			t.Errorf("%d connections have sent %d queries, and run the hook %d times", connections, queries.Load(), hooks)
		}
		if err := conn.Close(t.Context()); err != nil {
			t.Error(err)
		}
	}
}

// A database's settings reach its standbys, and a hot standby refuses every query of a serializable transaction.
func TestBaselineAppliesOnAStandbyWithASerializableDefault(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	ctx := t.Context()
	primary, err := sandbox.StartPostgres(ctx, sandbox.PostgresConfig{})
	sandbox.Require(t, err)
	t.Cleanup(func() { must(t, primary.Close()) })
	const serializable = "ALTER DATABASE postgres SET default_transaction_isolation = serializable"
	_, err = connect(t, primary.URL("postgres"), "").Exec(ctx, serializable)
	must(t, err)
	standby, err := primary.StartStandby(ctx)
	must(t, err)
	t.Cleanup(func() { must(t, standby.Close()) })

	var inRecovery bool
	must(t, connect(t, standby.URL("postgres"), Baseline).QueryRow(ctx, "SELECT pg_is_in_recovery()").Scan(&inRecovery))
	if !inRecovery {
		t.Error("the server is no standby")
	}
}
