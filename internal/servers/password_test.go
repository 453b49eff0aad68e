package servers

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/slot"
)

func TestPasswordCommandOutput(t *testing.T) {
	t.Parallel()
	for command, want := range map[string]string{
		"echo a:b": "a:b",
		`printf ' %s\r\n' "$PGUSER@$PGHOST:$PGPORT/$PGDATABASE"`: " u@h:1/d",
		"A=b printenv A":                        "b",
		"true":                                  "it printed nothing",
		"echo secret; echo secret":              "its output is not one line of text",
		"head -c 70000 /dev/zero":               "its output is too long for a password",
		"echo secret; echo expired >&2; exit 3": "exit status 3: expired",
	} {
		got, err := runPasswordCommand(t.Context(), command, login{address{"h", 1}, "u", "d"})
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s: %q, want %q", command, got, want)
		}
	}
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func ping(ctx context.Context, conn *pgx.Conn) error { return conn.Ping(ctx) }

func TestPasswordCommandCache(t *testing.T) {
	t.Parallel()
	pg, file := sandbox.PG(t), filepath.Join(t.TempDir(), "token")
	var clock atomic.Int64
	p := &passwords{
		command: "cat " + quote.Shell(file), cache: map[login]*password{}, now: func() time.Time { return time.Unix(0, clock.Load()) },
	}
	s := configFor(t, pg.URL("postgres"))
	s.BeforeConnect = p.set
	connect := func(after time.Duration, token string) error {
		clock.Add(int64(after))
		writeFile(t, file, token)
		return s.WithPostgres(t.Context(), ping)
	}
	if err := connect(0, "wrong"); !slot.IsRefused(err) {
		t.Fatalf("the command does not override the URL: %v", err)
	}
	if err := connect(rerunAfter, pg.Password()); err != nil {
		t.Fatalf("after a refusal: %v", err)
	}
	if err := connect(time.Minute, "wrong"); err != nil {
		t.Fatalf("from the cache: %v", err)
	}
	if err := connect(renewAfter, ""); err != nil {
		t.Fatalf("while the renewal fails: %v", err)
	}
	if err := connect(expireAfter, ""); err == nil || !strings.Contains(err.Error(), "printed nothing") {
		t.Fatalf("after the expiry: %v", err)
	}
}

func TestPassfileLineOfEachHost(t *testing.T) {
	t.Parallel()
	s, hosts := twoHosts(t)
	password, file := sandbox.PG(t).Password(), filepath.Join(t.TempDir(), "pgpass")
	s = configFor(t, strings.Replace(s.DatabaseURL, ":"+password, "", 1)+"&passfile="+file)
	writeFile(t, file, "*:*:*:*:token:with:colons\n")
	if err := s.WithPostgres(t.Context(), ping); !strings.Contains(finding.Fix(err), file) {
		t.Errorf("%v: the advice does not name the file: %s", err, finding.Fix(err))
	}
	writeFile(t, file, hosts[0].Addr()+":*:*:other\n"+hosts[1].Addr()+":*:*:"+password+"\n")
	if err := s.WithPostgres(t.Context(), ping); err != nil {
		t.Error(err)
	}
}
