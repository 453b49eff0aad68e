package dburl

import (
	"crypto/tls"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
)

// describe returns all that decides where and how a configuration connects.
func describe(c *pgx.ConnConfig) string {
	host := func(name string, port uint16, t *tls.Config) string {
		return fmt.Sprintf(" %s:%d tls=%t verify=%t", name, port, t != nil, t != nil && !t.InsecureSkipVerify)
	}
	text := fmt.Sprintf("%q %q %q %q %s", c.User, c.Password, c.Database, c.RuntimeParams, c.ConnectTimeout) + host(c.Host, c.Port, c.TLSConfig)
	for _, f := range c.Fallbacks {
		text += host(f.Host, f.Port, f.TLSConfig)
	}
	return text
}

// wantSame takes pgx as the judge of what the clean string means. Nothing here connects.
func wantSame(t *testing.T, text, clean string) {
	t.Helper()
	want, err := pgx.ParseConfig(clean)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := Parse(text); err != nil {
		t.Errorf("%q: %v", text, err)
	} else if describe(got) != describe(want) {
		t.Errorf("%q:\n got %s\nwant %s", text, describe(got), describe(want))
	}
}

const shop = "postgres://u:hunter2@db:5433/shop"

func TestDialects(t *testing.T) {
	t.Setenv("PGHOST", "")
	const dotnet, java = "Host=db;Port=5433;Database=shop;Username=u;Password=hunter2", "jdbc:postgresql://db:5433/shop?user=u&password=hunter2"
	for clean, texts := range map[string][]string{
		shop: {
			" " + shop + "\r\n", `"` + shop + `"`, "\ufeff'" + shop + "'\n",
			"postgresql+asyncpg://u:hunter2@db:5433/shop", "PostGIS://u:hunter2@db:5433/shop", "ecto://u:hunter2@db:5433/shop?ssl=false&pool_size=9",
			shop + "?schema=public&connection_limit=5&pool_timeout=10&pgbouncer=true", shop + "?pool_max_conns=10&",
			shop + "?serverVersion=15&charset=utf8", shop + "?keepalives=1&keepalives_idle=30&gssencmode=disable&load_balance_hosts=random",
			shop + "?max_connections=10&preconnect=true&single_threaded=false&sql_log_level=debug", shop + "?min_connections=1&max_open_conns=9&max_idle_conns=2",
			java, java + "&defaultRowFetchSize=50", dotnet, dotnet + ";Maximum Pool Size=20;Include Error Detail=true;",
			"Server = db:5433 ; User Id = u ; PWD = 'hunter2' ; Database = shop", "password=hunter2; host=db; port=5433; database=shop; username=u",
			"pgsql:host=db;port=5433;dbname=shop;user=u;password=hunter2", `"Host=db Port=5433 dbname=shop user=u password=hunter2 pool_max_conns=4"`,
		},
		shop + "?sslmode=require":                           {shop + "?sslmode=Require\n", shop + "?ssl=require", shop + "?ssl=1", shop + "?sslmode=no-verify", java + "&sslmode=require&ssl=true"},
		shop + "?sslmode=verify-full":                       {java + "&ssl=true", java + "&ssl", dotnet + ";SSL Mode=VerifyFull", shop + "?sslaccept=strict&sslmode=require"},
		shop + "?search_path=app":                           {shop + "?currentSchema=app", dotnet + ";Search Path=app"},
		shop + "?search_path=%22App%22":                     {shop + "?schema=App"},
		shop + "?application_name=a%20b&connect_timeout=3":  {java + "&ApplicationName=a+b&connectTimeout=3"},
		`host=a,b port=1,2 user=u password=' a;"b\' c=d\\'`: {`Host=a:1, b;Port=2;Username=u;Password=" a;""b' c=d\"`},
		"host=192.0.2.1 dbname=shop":                        {"hostaddr=192.0.2.1 dbname=shop", "postgres:///shop?hostaddr=192.0.2.1"},
	} {
		for _, text := range texts {
			wantSame(t, text, clean)
		}
	}
}

func TestLibpqStringsKeepTheirMeaning(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"", "postgres://", "dbname=a;b", "postgres://u:a?b+c@[::1]:1,h/d?options=-c%20a%3Db+c&app.pool=1&tcp_user_timeout=5&statement_timeout=1s",
		shop + "?sslmode=disable&ssl=true", shop + "?ssl=true&sslmode=disable", "host = /run/pg\nuser='' password=", "password=https://x host=h",
	} {
		wantSame(t, text, text)
	}
	random := rand.New(rand.NewPCG(1, 2))
	pieces := append(strings.Split(`a ;'"\=&?@/:+%#,é`, ""), "Host=", ";port=1")
	for range 200 {
		password := ""
		for range 1 + random.IntN(5) {
			password += pieces[random.IntN(len(pieces))]
		}
		bare := strings.NewReplacer(`\`, `\\`, `'`, `\'`, " ", `\ `).Replace(password)
		for _, text := range []string{
			"host=h password=" + bare, "password=" + bare + " host=h", "password='" + bare + "' host=h",
			"postgres://" + url.UserPassword("u", password).String() + "@h/d", "postgres://h/d?password=" + url.QueryEscape(password),
		} {
			wantSame(t, text, text)
		}
	}
}

func TestRefusalsNameTheCause(t *testing.T) {
	t.Parallel()
	for cause, texts := range map[string][]string{
		"names no host": { // pgx would connect to the default server
			"Database=shop;Password=hunter2", "database=shop;password=hunter2", "Host=;Password=hunter2", "Host=a,;Password=hunter2",
			"jdbc:postgresql:shop?password=hunter2", "jdbc:postgresql:///shop", "jdbc:postgresql://:5432/shop",
		},
		"preceded by DATABASE_URL=": {"DATABASE_URL=" + shop, `DATABASE_URL="` + shop + `"`},
		"comment or another line":   {shop + "?application_name=a # staging", `"` + shop + `" # staging`, shop + "\rA=b"},
		`keyword "Hots"`:            {"Hots=db;Password=hunter2"},
		"keyword after Password":    {"Host=db;Password=a;hunter2=b"},
		"Npgsql connection string":  {"Host=db;Password=a;hunter2"},
		`scheme "mysql"`:            {"jdbc:mysql://u:hunter2@db/shop"},
		"percent-encoded":           {"postgres://u:a@hunter2@db/shop", "postgres:u:hunter2@h/db?a=b", "host=db,password=hunter2", `"` + shop},
		"parameter gssencmode":      {shop + "?gssencmode=require"},
		"parameter sslcrl":          {shop + "?sslcrl=revoked.pem"},
		"parameter connect_timeout": {shop + "?sslmode=disable&connect_timeout=5s"},
		"parameter hostaddr":        {shop + "?hostaddr=name", shop + "?hostaddr=192.0.2.1,192.0.2.2"},
		"belongs in sslrootcert":    {shop + "?sslcert=ca.pem&sslkey="},
		"sslmode is not one of":     {shop + "?sslmode=hunter2"},
		"over the limit of 256":     {shop + "?" + strings.Repeat("a=b&", maxParams+1)},
	} {
		for _, text := range texts {
			if _, err := Parse(text); err == nil || !strings.Contains(err.Error(), cause) || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%.80q: %v; want %q", text, err, cause)
			}
		}
	}
}

func TestParametersThatPgxLacks(t *testing.T) {
	t.Parallel()
	c, err := Parse("host=a,b hostaddr=192.0.2.1,192.0.2.2 sslmode=verify-full ssl_min_protocol_version=TLSv1.3")
	if err != nil {
		t.Fatal(err)
	}
	found, err := c.LookupFunc(t.Context(), "b")
	if b := c.Fallbacks[0].TLSConfig; err != nil || !slices.Equal(found, []string{"192.0.2.2"}) || b.ServerName != "b" || b.MinVersion != tls.VersionTLS13 {
		t.Errorf("%v, %v, %s, %x", found, err, b.ServerName, b.MinVersion)
	}
}

func TestPassfile(t *testing.T) {
	t.Setenv("PGPASSWORD", "")
	path := filepath.Join(t.TempDir(), "pgpass")
	for name, text := range map[string]string{
		path:              "\ufeffa:1:shop:u:first\r\nb:1:*:u:second\r\nc:1:*:u:to:ken\r\n",
		path + ".service": "[shop]\npassfile=" + path + "\n",
	} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct{ params, host, password, advice string }{
		{"passfile=" + path, "a", "first", path},
		{"passfile=" + path, "b", "second", path},
		{"passfile=" + path, "c", "", "matches c:1:shop:u"},
		{"passfile=" + path + "x", "a", "", "pgpassx: no such file"},
		{"service=shop servicefile=" + path + ".service", "b", "second", path},
		{"password='own ' passfile=" + path, "b", "own ", "white space"},
	} {
		config, err := Parse("host=a,b,c port=1 user=u dbname=shop " + c.params)
		if err != nil {
			t.Fatal(err)
		}
		if config.Host != c.host {
			config.Host = c.host
			config.Password = Password(config)
		}
		if advice := PassfileAdvice(config); config.Password != c.password || !strings.Contains(advice, c.advice) {
			t.Errorf("%+v: %q, %q", c, config.Password, advice)
		}
	}
}
