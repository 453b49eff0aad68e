package manual

import (
	"net/url"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/relay/relay/internal/sandbox"
)

// tlsSite has the servers of a team that pastes the checklist: PostgreSQL and a NATS cluster, both with TLS.
// NATS reads copies of deploy/nats/nats-server.conf, which are in the terminal's folder.
type tlsSite struct {
	*terminal
	pg         *sandbox.Postgres
	postgresCA string

	natsCA    string
	natsAddrs []string
	brokers   []*server.Server
}

// newTLSSite takes step 1, and starts NATS with only the users of the page's own names.
func newTLSSite(t *testing.T, major int) *tlsSite {
	t.Helper()
	s := &tlsSite{terminal: newTerminal(t)}
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{
		Major: major, TLS: true, Settings: map[string]string{"wal_level": "replica"},
	})
	s.must(err)
	t.Cleanup(func() { _ = pg.Close() })
	s.pg = pg
	address, err := url.Parse(pg.URLWithTLS("postgres"))
	s.must(err)
	s.postgresCA = address.Query().Get("sslrootcert")
	s.createAdministrator(pg)

	s.open("production.md", "Configure PostgreSQL")
	s.execAt(pg.URL("postgres"), s.sqlBlock()...)
	s.must(pg.Stop(t.Context(), sandbox.Fast))
	s.must(pg.Start(t.Context()))

	s.startBrokers()
	return s
}
