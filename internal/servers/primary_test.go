package servers

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/slot"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m)) }

func TestChoose(t *testing.T) {
	t.Parallel()
	const none = -1
	for name, test := range map[string]struct {
		hosts       candidates
		early, late int // while a silent host has precedence, and afterwards
	}{
		"primary first":        {candidates{{role: writable}, {role: silent}}, 0, 0},
		"standby first":        {candidates{{role: standby}, {role: writable}, {role: silent}}, 1, 1},
		"silent first":         {candidates{{role: silent}, {role: writable}}, none, 1},
		"two primaries":        {candidates{{role: failed}, {role: writable}, {role: writable}}, 1, 1},
		"cut over":             {candidates{{role: readOnly, wasPrimary: true}, {role: writable}}, 1, 1},
		"retired primary":      {candidates{{role: failed, wasPrimary: true}, {role: readOnly}}, none, none},
		"read-only role":       {candidates{{role: standby}, {role: readOnly}, {role: silent}}, none, 1},
		"before the promotion": {candidates{{role: failed}, {role: standby}}, none, none},
		"slow primary":         {candidates{{role: standby}, {role: silent}}, none, none},
		"only standbys":        {candidates{{role: standby}, {role: standby}}, 0, 0},
	} {
		if early, late := test.hosts.choose(true), test.hosts.choose(false); early != test.early || late != test.late {
			t.Errorf("%s: host %d, later %d; want %d and %d", name, early, late, test.early, test.late)
		}
	}
}

func TestNoPrimary(t *testing.T) {
	t.Parallel()
	hosts := candidates{
		{address: address{"a", 1}, role: failed, err: context.DeadlineExceeded},
		{address: address{"b", 2}, role: failed, err: &pgconn.PgError{Code: "28P01", Message: "refused"}},
		{address: address{"::1", 3}, role: standby},
	}
	const want = "a:1: no answer in time; b:2: refused (SQLSTATE 28P01); [::1]:3 is a standby"
	if err := hosts.noPrimary(); !strings.HasSuffix(err.Error(), want) || !slot.IsRefused(err) {
		t.Errorf("got %v, want a refusal with %q", err, want)
	}
	if hosts[0].wasPrimary = true; slot.IsRefused(hosts.noPrimary()) {
		t.Error("another host's refusal is taken for the primary's")
	}
}

// twoHosts returns a configuration whose hosts are two proxies of the shared server.
func twoHosts(t *testing.T) (Config, [2]*sandbox.Proxy) {
	t.Helper()
	pg := sandbox.PG(t)
	var hosts [2]*sandbox.Proxy
	for i := range hosts {
		proxy, err := sandbox.StartProxy(t.Context(), pg.Addr())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { proxy.Close() })
		hosts[i] = proxy
	}
	url := strings.Replace(pg.URL("postgres"), pg.Addr(), hosts[0].Addr()+","+hosts[1].Addr(), 1)
	return configFor(t, url), hosts
}

func configFor(t *testing.T, url string) Config {
	t.Helper()
	url += "&connect_timeout=3600"
	database, err := ParseDatabase(url)
	if err != nil {
		t.Fatal(err)
	}
	return Config{Database: database, DatabaseURL: url, DatabaseGiven: true}
}

func TestSilentFirstHost(t *testing.T) {
	t.Parallel()
	s, hosts := twoHosts(t)
	hosts[0].Freeze()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	config, err := s.DatabaseFor(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := where(config), hosts[1].Addr()+"/postgres"; got != want {
		t.Errorf("the settings lead to %s, want %s", got, want)
	}
	if last, _ := lastPrimary.Load(s.Where()); last != addresses(config)[0] {
		t.Errorf("the next search begins at %v", last)
	}
}
