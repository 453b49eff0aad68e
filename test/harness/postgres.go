package harness

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// OwnPostgres starts a PostgreSQL for one test that stops it or changes its settings, of the major that the others use.
func OwnPostgres(t *testing.T, settings map[string]string) *sandbox.Postgres {
	t.Helper()
	return PostgresOf(t, sandbox.PG(t).Major(), settings)
}

// PostgresOf starts a PostgreSQL of a major for one test.
func PostgresOf(t *testing.T, major int, settings map[string]string) *sandbox.Postgres {
	t.Helper()
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{Major: major, Settings: settings})
	sandbox.Require(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			log, _ := pg.Log()
			lines := strings.Split(log, "\n")
			t.Logf("PostgreSQL %s:\n%s", pg.Version(), strings.Join(lines[max(0, len(lines)-60):], "\n"))
		}
		if err := pg.Close(); err != nil {
			t.Error(err)
		}
	})
	return pg
}

// StopPostgres shuts a server down and returns how long that took. A walsender that holds up a shutdown does so for
// as long as its relay runs, so the end of the shutdown is the proof. The deadlines of test/sim check how soon the
// relay releases it, and TestStandbyReusesItsConnection the idle connection for which a smart shutdown also waits.
func StopPostgres(t *testing.T, pg *sandbox.Postgres, mode sandbox.StopMode) time.Duration {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), sandbox.Stretch(Limit))
	defer cancel()
	began := time.Now()
	if err := pg.Stop(ctx, mode); err != nil {
		t.Fatalf("it hangs: %v", err)
	}
	return time.Since(began)
}

// StartPostgres starts a server again and connects the world to it anew.
func StartPostgres(t *testing.T, pg *sandbox.Postgres, w *World) {
	t.Helper()
	if err := pg.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.Conn = Connect(t, w)
}
