package inbox

import (
	"context"
	"crypto/x509"
	"errors"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/sandbox"
)

// moveTo puts the consumerWorld's tables on a server of its own, which it returns.
func (m *consumerWorld) moveTo(cfg sandbox.PostgresConfig) *sandbox.Postgres {
	m.t.Helper()
	pg, err := sandbox.StartPostgres(m.t.Context(), cfg)
	m.must(err)
	m.t.Cleanup(func() { _ = pg.Close() })
	m.url = sandbox.DatabaseOn(m.t, pg)
	m.pool, err = pgxpool.New(m.t.Context(), m.url)
	m.must(err)
	m.t.Cleanup(m.pool.Close)
	m.exec(DDL() + `CREATE TABLE effects (n bigint GENERATED ALWAYS AS IDENTITY, event_id text, aggregate_id text, sequence bigint)`)
	return pg
}

// newRole returns a role with the password "old" that may use the consumerWorld's tables.
func (m *consumerWorld) newRole(pg *sandbox.Postgres) string {
	m.t.Helper()
	role := sandbox.Name(m.t)
	m.exec(`CREATE ROLE ` + role + ` LOGIN; GRANT ALL ON ALL TABLES IN SCHEMA public TO ` + role)
	m.must(pg.SetPassword(m.t.Context(), role, "old"))
	return role
}

func (m *consumerWorld) endSessions(role string) {
	m.t.Helper()
	m.exec(`SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = $1`, role)
}

func TestServeFollowsARotation(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for _, mode := range []string{"verify-full", "verify-ca"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t)
			pg := m.moveTo(sandbox.PostgresConfig{TLS: true})
			role, passfile := m.newRole(pg), filepath.Join(t.TempDir(), "pgpass")
			m.must(os.WriteFile(passfile, []byte("*:*:*:*:old"), 0o600))
			u, err := url.Parse(pg.URLWithTLS(m.pool.Config().ConnConfig.Database))
			m.must(err)
			u.User = url.User(role)
			u.RawQuery = strings.Replace(u.RawQuery, "verify-full", mode, 1) + "&passfile=" + url.QueryEscape(passfile)
			m.serve(Service{DatabaseURL: u.String(), Config: Config{Observe: noFailure(t)}})
			m.publishNumbered(0, 1)
			m.expect(1, 1)

			m.must(pg.RenewCertificate(t.Context()))
			m.must(pg.SetPassword(t.Context(), role, "new"))
			m.must(os.WriteFile(passfile, []byte("*:*:*:*:new"), 0o600))
			m.endSessions(role)
			m.publishNumbered(1, 1)
			m.expect(2, 1)
		})
	}
}

func TestRereadKeepsWhatTheProgramHasSet(t *testing.T) {
	t.Parallel()
	check := func(t *testing.T, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	authority := func(t *testing.T) ([]byte, *x509.CertPool) {
		t.Helper()
		_, text, err := sandbox.Certificate()
		check(t, err)
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(text)
		return text, roots
	}
	own, ownRoots := authority(t)
	errOwn, errStop := errors.New("the program's verifier"), errors.New("no connection is needed")
	for name, c := range map[string]struct {
		configure func(*pgx.ConnConfig)
		deleted   bool
		password  string
		newCA     bool
		verifier  error
	}{
		"nothing":       {password: "new", newCA: true},
		"deleted files": {deleted: true, password: "old"},
		"a password":    {configure: func(c *pgx.ConnConfig) { c.Password = "own" }, password: "own", newCA: true},
		"another CA":    {configure: func(c *pgx.ConnConfig) { c.TLSConfig.RootCAs = ownRoots }, password: "new"},
		"one more CA":   {configure: func(c *pgx.ConnConfig) { c.TLSConfig.RootCAs.AppendCertsFromPEM(own) }, password: "new"},
		"a verifier": {configure: func(c *pgx.ConnConfig) {
			c.TLSConfig.VerifyPeerCertificate = func([][]byte, [][]*x509.Certificate) error { return errOwn }
		}, password: "new", newCA: true, verifier: errOwn},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			ca, passfile := filepath.Join(dir, "ca"), filepath.Join(dir, "pgpass")
			write := func(password string) *x509.CertPool {
				text, roots := authority(t)
				check(t, errors.Join(os.WriteFile(ca, text, 0o600), os.WriteFile(passfile, []byte("*:*:*:*:"+password), 0o600)))
				return roots
			}
			write("old")
			var wantRoots *x509.CertPool
			var got *pgx.ConnConfig
			query := url.Values{"sslmode": {"verify-ca"}, "sslrootcert": {ca}, "passfile": {passfile}}
			s := Service{DatabaseURL: "postgres://u@a,b/db?" + query.Encode(), Config: Config{Log: sandbox.Logger(t)}}
			s.ConfigurePool = func(pool *pgxpool.Config) {
				pool.ConnConfig.TLSConfig.ServerName = "own"
				if c.configure != nil {
					c.configure(pool.ConnConfig)
				}
				wantRoots = pool.ConnConfig.TLSConfig.RootCAs.Clone()
				pool.BeforeConnect = func(_ context.Context, conn *pgx.ConnConfig) error {
					got = conn
					return errStop
				}
			}
			pool, err := s.openPool(t.Context(), func(err error) { t.Error(err) })
			check(t, err)
			defer pool.Close()
			renewed := write("new")
			if c.newCA {
				wantRoots = renewed
			}
			if c.deleted {
				check(t, os.RemoveAll(dir))
			}
			if err := pool.Ping(t.Context()); !errors.Is(err, errStop) {
				t.Fatal(err)
			}
			if rightCA := got.TLSConfig.RootCAs.Equal(wantRoots); got.Password != c.password || !rightCA || got.TLSConfig.ServerName != "own" {
				t.Errorf("password %q, the right CA: %t, server name %q", got.Password, rightCA, got.TLSConfig.ServerName)
			}
			if got.Fallbacks[0].TLSConfig.RootCAs.Equal(renewed) == c.deleted {
				t.Error("the second host has the wrong CA")
			}
			if c.verifier != nil && !errors.Is(got.TLSConfig.VerifyPeerCertificate(nil, nil), c.verifier) {
				t.Error("the verifier was replaced")
			}
		})
	}
}
