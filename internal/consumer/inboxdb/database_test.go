package inboxdb

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
)

func TestWarnsOfHostsWithoutConnectTimeout(t *testing.T) {
	t.Parallel()
	for address, warns := range map[string]bool{"a,b/db": true, "a:1,a:2/db": true, "a,b/db?connect_timeout=3": false, "a/db": false} {
		ofNew, err := pgxpool.New(t.Context(), "postgres://"+address) // which does not connect
		must(t, err)
		ofNew2, err := pgxpool.New2(t.Context(), "postgres://"+address, pgxpool.Options{})
		must(t, err)
		for constructor, pool := range map[string]*pgxpool.Pool{"New": ofNew, "New2": ofNew2} {
			log := &logBuffer{}
			d, err := Open(t.Context(), pool, 0, log.logger())
			must(t, err)
			d.Close()
			pool.Close()
			if strings.Contains(log.String(), "connect_timeout") != warns {
				t.Errorf("%s with %s: %s", constructor, address, log)
			}
		}
	}
}
