package watcher

import (
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
)

func TestHiddenRecordsAreNotLost(t *testing.T) {
	t.Parallel()
	for _, route := range []string{"direct", "pooled"} {
		t.Run(route, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "direct")
			s := newScene(t)
			if route == "pooled" {
				s.inboxURL = sandbox.Pooled(t, s.inboxURL)
				s.restart()
			}
			ids := s.handle(3)
			for table := range strings.FieldsSeq("processed_events inbox_dead inbox_held inbox_discarded inbox_consumers inbox_horizons inbox_expired") {
				s.exec(`REVOKE ALL ON ` + table + ` FROM ` + s.role)
				s.expectBlind("permission denied for table " + table)
				s.grant()
				s.exec(`ALTER TABLE ` + table + ` ENABLE ROW LEVEL SECURITY`)
				s.expectBlind("row-level security.*BYPASSRLS")
				s.exec(`ALTER TABLE ` + table + ` DISABLE ROW LEVEL SECURITY`)
			}
			s.expectLost(0)
			s.exec(`ALTER TABLE processed_events ENABLE ROW LEVEL SECURITY; ALTER ROLE ` + s.role + ` BYPASSRLS`)
			s.lose(ids[2:])
			s.expectLost(1)
		})
	}
}

func TestPoolersRefusalSaysNothingOfReplication(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t)
	s.inboxURL = sandbox.Pooled(t, s.inboxURL)
	s.editURL(func(u *url.URL) { u.RawQuery += "&search_path=other" })
	s.restart()
	if err := s.watcher.step(s.context()); !strings.Contains(finding.Fix(err), "the pooler's log") {
		t.Errorf("%v: %s", err, finding.Fix(err))
	}
}

func TestRoleReadsNoPayload(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	var readable []bool
	s.check(s.owner.QueryRow(t.Context(), `SELECT array_agg(DISTINCT has_column_privilege($1, t, c, 'SELECT'))
		FROM unnest('{inbox_dead,inbox_held}'::text[]) t, unnest('{payload,headers,subject}'::text[]) c`, s.role).Scan(&readable))
	if len(readable) != 1 || readable[0] {
		t.Errorf("readable: %v", readable)
	}
}

func TestMigrationDoesNotKeepTheWatcherWaiting(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	s.exec(`BEGIN; LOCK inbox_held`)
	s.expectBlind("lock timeout")
	s.exec(`LOCK processed_events NOWAIT; COMMIT`)
	s.expectLost(0)
}

// The address leads to a standby, then to the primary, and then to the promoted standby while the primary lives on.
func TestOnlyThePresentPrimaryIsJudged(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	primary, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{})
	sandbox.Require(t, err)
	t.Cleanup(func() { _ = primary.Close() })
	s := newSceneOn(t, primary.URL("postgres"), sandbox.JetStream(t).URL(), sandbox.Name(t))
	ids := s.handle(1500)
	standby, err := primary.StartStandby(t.Context())
	s.check(err)
	t.Cleanup(func() { _ = standby.Close() })
	address := s.proxyDatabase()
	address.SetTarget(standby.Addr())
	s.expectBlind("is a standby")
	address.SetTarget(primary.Addr())
	s.expectLost(0)

	s.check(standby.TakeOver(t.Context()))
	address.SetTarget(standby.Addr())
	s.connect(standby.URL("postgres"))
	s.lose(ids[:1]) // a slow handler's commit
	s.handle(5)
	s.expectBlind("has changed during the check")
	s.expectLost(1)

	// Without a new ack, only the connection's age shows that the address has moved.
	address.SetTarget(primary.Addr())
	s.expectLost(1)
	s.watcher.database.connected = time.Now().Add(-lifetime)
	s.expectLost(5)
}

func TestUntrustedCertificateEndsTheStart(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{TLS: true})
	sandbox.Require(t, err)
	t.Cleanup(func() { _ = pg.Close() })
	s := newSceneOn(t, pg.URL("postgres"), sandbox.JetStream(t).URL(), sandbox.Name(t))
	_, authority, err := sandbox.Certificate()
	s.check(err)
	otherAuthority := filepath.Join(t.TempDir(), "ca.crt")
	s.check(os.WriteFile(otherAuthority, authority, 0o600))
	s.editURL(func(u *url.URL) { u.RawQuery = "sslmode=verify-ca&sslrootcert=" + url.QueryEscape(otherAuthority) })
	s.restart()
	if err := s.watcher.step(s.context()); err == nil || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("a start without the authority's certificate: %v", err)
	}
}

func TestWrongDatabaseEndsOnlyTheStart(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ sql, reason string }{
		{`ALTER ROLE watcher PASSWORD 'other'`, "password authentication failed"},
		{`ALTER ROLE watcher RESET search_path`, "does not exist"},
		{`DROP TABLE inbox_horizons`, "inbox_horizons"},
	} {
		s := newScene(t)
		proxy := s.proxyDatabase()
		s.expectLost(0)
		s.exec(strings.ReplaceAll(test.sql, "watcher", s.role))
		proxy.Cut()
		s.expectBlind(test.reason)
		s.restart()
		if err := s.watcher.step(s.context()); err == nil || !strings.Contains(err.Error(), test.reason) {
			t.Errorf("a start after %s: %v", test.sql, err)
		}
	}
}

func TestOutageOfTheDatabaseAndANewPassword(t *testing.T) {
	t.Parallel()
	s := newScene(t)
	passfile := filepath.Join(t.TempDir(), "pgpass")
	s.check(os.WriteFile(passfile, []byte("*:*:*:*:secret\n"), 0o600))
	s.editURL(func(u *url.URL) {
		u.User = url.User(s.role)
		u.RawQuery += "&passfile=" + url.QueryEscape(passfile)
	})
	proxy := s.proxyDatabase()
	s.check(proxy.Refuse(t.Context(), true))
	s.expectBlind("cannot connect to the consumer's database")
	s.check(proxy.Refuse(t.Context(), false))
	s.expectLost(0)

	s.exec(`ALTER ROLE ` + s.role + ` PASSWORD 'other'`)
	s.handle(3)
	s.expectLost(0) // so it has kept its connection
	s.check(os.WriteFile(passfile, []byte("*:*:*:*:other\n"), 0o600))
	proxy.Cut()
	s.expectLost(0)
}
