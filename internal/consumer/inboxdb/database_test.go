package inboxdb

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
)

func TestWarnsOfHostsWithoutConnectTimeout(t *testing.T) {
	t.Parallel()
	for address, warns := range map[string]bool{"a,b/db": true, "a:1,a:2/db": true, "a,b/db?connect_timeout=3": false, "a/db": false} {
		pool, err := pgxpool.New(t.Context(), "postgres://"+address) // which does not connect
		if err != nil {
			t.Fatal(err)
		}
		log := &logBuffer{}
		d, err := Open(t.Context(), pool, 0, log.logger())
		if err != nil {
			t.Fatal(err)
		}
		d.Close()
		pool.Close()
		if strings.Contains(log.String(), "connect_timeout") != warns {
			t.Errorf("%s: %s", address, log)
		}
	}
}
