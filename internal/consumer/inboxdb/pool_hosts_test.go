package inboxdb

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

func TestPostpone(t *testing.T) {
	t.Parallel()
	now := time.Now()
	names := map[string][]string{"a": {"10.0.0.1"}, "b": {"10.0.0.2"}, "both": {"10.0.0.1", "10.0.0.2"}, "service": {"10.0.0.1:7", "10.0.0.2:8"}}
	for _, c := range []struct {
		hosts  string
		silent map[string]time.Duration // so long ago
		want   string
	}{
		{"a,b", nil, "a=10.0.0.1 b=10.0.0.2"},
		{"a,b", map[string]time.Duration{"10.0.0.1:5432": 0}, "b=10.0.0.2 a=10.0.0.1"},
		{"a,b", map[string]time.Duration{"10.0.0.1:5432": silenceLasts + 1}, "a=10.0.0.1 b=10.0.0.2"},
		{"a,b", map[string]time.Duration{"10.0.0.1:5433": 0}, "a=10.0.0.1 b=10.0.0.2"},
		{"a,b", map[string]time.Duration{"10.0.0.1:5432": 1, "10.0.0.2:5432": 2}, "b=10.0.0.2 a=10.0.0.1"},
		{"a,unknown", map[string]time.Duration{"10.0.0.1:5432": 0}, "unknown= a=10.0.0.1"},
		{"both,b", map[string]time.Duration{"10.0.0.1:5432": 0}, "both=10.0.0.2,10.0.0.1 b=10.0.0.2"},
		{"service", map[string]time.Duration{"10.0.0.1:7": 0}, "service=10.0.0.2:8,10.0.0.1:7"},
		{"/run,b", map[string]time.Duration{"/run/.s.PGSQL.5432": 0}, "b=10.0.0.2 /run="},
	} {
		conn, err := pgx.ParseConfig("sslmode=disable port=5432 host=" + c.hosts)
		if err != nil {
			t.Fatal(err)
		}
		conn.LookupFunc = func(_ context.Context, host string) ([]string, error) {
			if names[host] == nil {
				return nil, errors.New("no such host")
			}
			return names[host], nil
		}
		var hosts silentHosts
		for address, ago := range c.silent {
			hosts.note(address, now.Add(-ago))
		}
		hosts.recent(now).postpone(t.Context(), conn)
		var got []string
		for _, host := range attempts(conn) {
			ips, _ := conn.LookupFunc(t.Context(), host.Host)
			got = append(got, host.Host+"="+strings.Join(ips, ","))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s after %v: %s, want %s", c.hosts, c.silent, got, c.want)
		}
	}
}
