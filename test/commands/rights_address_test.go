package commands

import (
	"errors"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/sandbox"
)

// TestAddressRules puts the lines of docs/security.md into pg_hba.conf: the relay gets to its database, encrypted, and
// to nothing else. What the page says of such a role is true all the same: a slot shows it tables that it may not read.
func TestAddressRules(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	page, err := os.ReadFile(securityPage)
	if err != nil {
		t.Fatal(err)
	}
	rules := regexp.MustCompile("(?s)```\n(hostssl.*?)```").FindStringSubmatch(string(page))
	pg, err := sandbox.StartPostgres(t.Context(),
		sandbox.PostgresConfig{Major: sandbox.PG(t).Major(), TLS: true, Logger: sandbox.Logger(t)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = pg.Close() })
	db := superuser(t, pg.URL("postgres"))
	var file string
	if err := db.QueryRow(t.Context(), `SHOW hba_file`).Scan(&file); err != nil {
		t.Fatal(err)
	}
	old, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	text := strings.Replace(rules[1], "10.0.0.0/8", "127.0.0.1/32", 1) + string(old)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil { // keeps its owner
		t.Fatal(err)
	}
	for _, sql := range []string{`CREATE DATABASE shop`, `CREATE ROLE relay LOGIN REPLICATION PASSWORD 'pw'`, `SELECT pg_reload_conf()`} {
		if _, err := db.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	connect := func(database, mode, replication string) (*pgx.Conn, error) {
		t.Helper()
		u, err := url.Parse(pg.URLWithTLS(database))
		if err != nil {
			t.Fatal(err)
		}
		query := u.Query()
		query.Set("sslmode", mode)
		u.User, u.RawQuery = url.UserPassword("relay", "pw"), query.Encode()
		config, err := pgx.ParseConfig(u.String())
		if err != nil {
			t.Fatal(err)
		}
		if replication != "" {
			config.RuntimeParams["replication"] = replication
		}
		conn, err := pgx.ConnectConfig(t.Context(), config)
		if err == nil {
			t.Cleanup(func() { _ = conn.Close(t.Context()) })
		}
		return conn, err
	}
	if _, err := connect("shop", "verify-full", "database"); err != nil {
		t.Errorf("the relay cannot stream: %v", err)
	}
	for name, c := range map[string][3]string{
		"in plain text": {"shop", "disable", ""}, "another database": {"postgres", "verify-full", ""}, "a copy of the cluster": {"shop", "verify-full", "true"},
	} {
		if _, err := connect(c[0], c[1], c[2]); err == nil {
			t.Errorf("%s: it gets in", name)
		} else if refused, is := errors.AsType[*pgconn.PgError](err); !is || refused.Code != "28000" {
			t.Errorf("%s: %v", name, err)
		}
	}
	conn, err := connect("shop", "verify-full", "")
	if err != nil {
		t.Fatal(err)
	}
	if got := relay(t, append(slices.Clone(nowhere), "DATABASE_URL="+conn.Config().ConnString()),
		"doctor --json"); !strings.Contains(got.stdout, "encrypted, TLS 1.3, verified") {
		t.Errorf("doctor says nothing of the encryption: %+v", got)
	}
	if _, err := conn.Exec(t.Context(), `SELECT pg_create_logical_replication_slot('spy', 'test_decoding')`); err != nil {
		t.Fatal(err)
	}
	if _, err := superuser(t, pg.URL("shop")).Exec(t.Context(),
		`CREATE TABLE secret (s text); INSERT INTO secret VALUES ('the salaries')`); err != nil {
		t.Fatal(err)
	}
	var seen bool
	err = conn.QueryRow(t.Context(),
		`SELECT bool_or(data LIKE '%the salaries%') FROM pg_logical_slot_get_changes('spy', NULL, NULL)`).Scan(&seen)
	if err != nil || !seen {
		t.Errorf("a slot shows only what the role may read (%v): the page says otherwise", err)
	}
}
