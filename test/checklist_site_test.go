package test

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// tlsSite has the servers of a team that pastes the checklist: PostgreSQL and a NATS cluster, both with TLS.
// NATS reads real configuration files, which are in the terminal's folder.
type tlsSite struct {
	*terminal
	pg         *sandbox.Postgres
	postgresCA string

	natsCA    string
	natsAddrs []string
	natsUsers string // the entries that step 2 has printed so far
	brokers   []*server.Server
}

// newTLSSite takes step 1, and starts NATS with only the user admin.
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

func (s *tlsSite) startBrokers() {
	s.t.Helper()
	certificate, authority, err := sandbox.Certificate()
	s.must(err)
	key, err := x509.MarshalPKCS8PrivateKey(certificate.PrivateKey)
	s.must(err)
	s.writeFile("nats.crt", string(authority))
	s.writeFile("nats.key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	s.natsCA = filepath.Join(s.dir, "nats.crt")
	s.addNATSUsers("{user: admin, password: PASSWORD}\n")

	routes := []string{s.freeAddr(), s.freeAddr(), s.freeAddr()}
	for i, route := range routes {
		name := fmt.Sprint("node", i)
		s.natsAddrs = append(s.natsAddrs, s.freeAddr())
		s.writeFile(name+".conf", fmt.Sprintf(`server_name: %s
			listen: %q
			jetstream: {store_dir: %q, max_file_store: 1GB}
			tls: {cert_file: %q, key_file: %q, timeout: 60}
			cluster: {name: site, listen: %q, routes: ["nats://%s"]}
			include "users.conf"`,
			name, s.natsAddrs[i], s.t.TempDir(), s.natsCA, filepath.Join(s.dir, "nats.key"),
			route, strings.Join(routes, `", "nats://`)))
		options, err := server.ProcessConfigFile(filepath.Join(s.dir, name+".conf"))
		s.must(err)
		options.NoSigs = true
		options.NoLog = true
		broker, err := server.NewServer(options)
		s.must(err)
		broker.Start()
		s.t.Cleanup(broker.Shutdown)
		if !broker.ReadyForConnections(sandbox.Stretch(harness.Limit)) {
			s.t.Fatalf("%s has not started", name)
		}
		s.brokers = append(s.brokers, broker)
	}
	awaitCluster(s.t, s.natsURL("admin"), nats.RootCAs(s.natsCA))
}

// addNATSUsers adds entries to the configuration, each with the password "secret", and reloads the servers.
func (s *tlsSite) addNATSUsers(entries string) {
	s.t.Helper()
	s.natsUsers += strings.ReplaceAll(entries, "PASSWORD", "secret")
	s.writeFile("users.conf", "authorization: {users: [\n"+s.natsUsers+"]}\n")
	for _, broker := range s.brokers {
		s.must(broker.Reload())
	}
}

func (s *tlsSite) natsURL(user string) string { return "tls://" + user + ":secret@" + s.natsAddrs[0] }
