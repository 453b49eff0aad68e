package inboxdb

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

const shop = "postgres://u:hunter2@db:5433/shop"

// openURL opens and closes a pool, which does not connect.
func openURL(t *testing.T, text string) error {
	t.Helper()
	config, err := ParseURL(text)
	if err != nil {
		return err
	}
	pool, err := OpenPool(t.Context(), config, 1, nil, new(logBuffer).logger(), func(error) {})
	if err != nil {
		return err
	}
	pool.Close()
	return nil
}

func TestParseURLNamesTheCauseWithoutThePassword(t *testing.T) {
	t.Parallel()
	const secure = shop + "?sslmode=require"
	for cause, texts := range map[string][]string{
		"in quotes, begins with a blank, or has the syntax of another driver": {
			`"` + secure + `"`, "'" + secure + "'", " " + secure, "\ufeff" + secure, `"host=db password=hunter2"`,
			"jdbc:postgresql://db/shop?user=u&password=hunter2", "r2dbc:" + secure, "ecto://u:hunter2@db/shop?ssl=false",
			"postgresql+asyncpg://u:hunter2@db/shop?ssl=1", "POSTGRES://u:hunter2@db/shop?a=b", "pgsql:host=db;password=hunter2",
		},
		"failed to parse": {
			`"` + shop + `"`, "PostGIS://u:hunter2:x@db/shop", "Server = db ; User Id = u ; PWD = 'hunter2'",
			"host=db password=a hunter2 user=u", "postgres://u:1/a?hunter2@db/shop", `"` + shop + `" # a=b`,
		},
		"semicolons": {
			"Host=db;Username=u;Password=hunter2", "host=/run/pg;password=hunter2", "user=u;password=hunter2;host=db",
			"password=hunter2;host=db", "Database=shop;Password=hunter2",
		},
		"name of its user or database": {
			"host=db user= password=hunter2 dbname=shop", "host=db dbname= password=hunter2", "postgres://db/shop&password=hunter2",
			"postgres://db/shop;user=u;password=hunter2", "postgres://db/shop;PWD=hunter2",
		},
		"CA file":            {"host=db sslmode=verify-full sslrootcert= password=hunter2"},
		"parameter Host":     {"Host=db password=hunter2", "Host=db; Password=hunter2"},
		"parameter hostaddr": {"hostaddr=192.0.2.1 password=hunter2", "postgres:///shop?hostaddr=192.0.2.1"},
		"name of a variable": {"DATABASE_URL=" + shop, `DATABASE_URL="` + shop + `"`},
		"contain a slash":    {"postgres://u:12/hunter2@db/shop", "postgres://u:/hunter2@db:5432", "postgres://u:1/hunter2?a=b@db/shop", "postgres://u@srv:12/hunter2@db:5432/shop"},
		"no host name has":   {"postgres://u:a@hunter2@db/shop", "host=db,password=hunter2", "host=db; password=hunter2"},
		"invalid port":       {"postgres://u:hunter2/a@db/shop", "password=hunter2; host=db; port=5433; database=shop"},
		"sslmode is invalid": {shop + "?sslmode=no-verify", secure + "\n", "password = hunter2 host=db sslmode=Require"},
		"pool_max_conns":     {"pool_max_conns=4;password=hunter2"},
		"channel_binding":    {"channel_binding=require;Password=hunter2"},
		"no-such.pem":        {secure + "&sslrootcert=no-such.pem"},
	} {
		for _, text := range texts {
			if err := openURL(t, text); err == nil || !strings.Contains(err.Error(), cause) || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%q: %v; want %q", text, err, cause)
			}
		}
	}
	if _, err := ParseURL("postgres://["); !errors.As(err, new(*pgconn.ParseConfigError)) {
		t.Errorf("%v does not wrap the error of pgx", err)
	}
}

func TestParseURLKeepsWhatWorks(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		shop, "postgres://", "dbname=a;b", shop + "?pool_max_conns=9&default_query_exec_mode=exec&TimeZone=Europe/Rome",
		"postgres://u%40x:a?b;host=c@[::1]:1,h/d@e", "postgres://db:1/shop?user=u@x&password=a@b/c", shop + "%40a%2Fb",
		shop + "?app.hook=https://u@h/x&application_name=https://u@h:1&options=-capp.x%3Da@b/c&app.größe=1",
		" host = /run/a=b@c\nuser='' password=\n", "password=https://x host=h", "password=a;host=b host=h", "password=a; user=u",
		shop + "@a/b", "password='a;host=b'", "host=project:region:instance", `host=h search_path='"$user", public'`,
	} {
		if err := openURL(t, text); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// pgx does not mask a password that has blanks around its equals sign.
func TestUnreadableFileIsLoggedWithoutThePassword(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "services")
	must(t, os.WriteFile(file, []byte("[shop]\nhost=db\n"), 0o600))
	config, err := ParseURL("password = hunter2 service=shop servicefile='" + file + "'")
	must(t, err)
	must(t, os.Remove(file))
	log := &logBuffer{}
	newCredentials(config.ConnConfig, log.logger()).reread(config.ConnConfig)
	if text := log.String(); !strings.Contains(text, file) || strings.Contains(text, "hunter2") {
		t.Error(text)
	}
}

func TestMissingFileGetsNoAdviceOnSyntax(t *testing.T) {
	t.Parallel()
	_, err := ParseURL(shop + "?sslmode=require&sslrootcert=no-such.pem")
	if !errors.Is(err, os.ErrNotExist) || strings.Contains(err.Error(), wantedForms) {
		t.Error(err)
	}
}
