package clients

import (
	"path/filepath"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

const (
	postgresIsSilent = "PostgreSQL has not answered"
	natsIsSilent     = "NATS: the connection is lost"
	ready            = "is ready"
)

// resumesAfterSilence lets a replica's connections through a proxy go silent for good, while new ones work.
func (s *site) resumesAfterSilence(proxy *sandbox.Proxy, complaint string, env ...string) {
	s.T.Helper()
	s.publish("before")
	replica := s.replica(append(env, "ATTEMPTS=1")...)
	s.expectEffects("before")
	s.awaitLog(replica, ready)
	proxy.Silence()
	s.publish("after")
	s.expectEffects("before", "after")
	s.awaitLog(replica, complaint)
	s.terminate(replica)
}

func silentPostgres(s *site) {
	s.resumesAfterSilence(s.PGProxy, postgresIsSilent, "DATABASE_URL="+s.databaseThrough(s.PGProxy), "TIMEOUT=3600")
}

// byName replaces the address in a URL, because Node.js checks a certificate against localhost in any case.
func byName(address string) string { return strings.Replace(address, "127.0.0.1", "localhost", 1) }

func silentPostgresWithTLS(s *site) {
	pg, err := sandbox.StartPostgres(s.T.Context(), sandbox.PostgresConfig{Major: sandbox.PG(s.T).Major(), TLS: true})
	s.Must(err)
	s.T.Cleanup(func() { _ = pg.Close() })
	s.useDatabase(pg.URLWithTLS("postgres"))
	s.Exec(ownTables)
	proxy := harness.Proxy(s.T, pg.Addr())
	s.resumesAfterSilence(proxy, postgresIsSilent, "DATABASE_URL="+byName(s.databaseThrough(proxy)))
}

// The pooler answers the keepalives, and only its own connections are silent.
func silenceBehindPgBouncer(s *site) {
	s.resumesAfterSilence(s.PGProxy, postgresIsSilent, "DATABASE_URL="+sandbox.Pooled(s.T, s.databaseThrough(s.PGProxy)))
}

func silentNATS(s *site) { s.resumesAfterSilence(s.NATSProxy, natsIsSilent) }

func silentNATSWithTLS(s *site) {
	env := s.useEncryptedNATS()
	s.resumesAfterSilence(s.NATSProxy, natsIsSilent, env...)
}

// useEncryptedNATS moves the stream to a server that demands TLS, and returns the variables for a replica.
func (s *site) useEncryptedNATS() []string {
	authority := filepath.Join(s.T.TempDir(), "nats.pem")
	s.Must(sandbox.WriteKeyPair(authority))
	broker := sandbox.EncryptedNATSWithPermissions(s.T, checklistFor(s.T, s.partitions), authority)
	stream := s.Stream().CachedInfo().Config
	nc, err := nats.Connect("tls://admin:secret@"+broker.Addr(), nats.RootCAs(authority), nats.Timeout(sandbox.Patience))
	s.Must(err)
	s.T.Cleanup(nc.Close)
	s.JS, err = jetstream.New(nc)
	s.Must(err)
	_, err = s.JS.CreateStream(s.T.Context(), stream)
	s.Must(err)
	s.NATSProxy.SetTarget(broker.Addr())
	return []string{
		"NATS_URL=tls://shipping:secret@" + byName(s.NATSProxy.Addr()),
		"SSL_CERT_FILE=" + authority, "NODE_EXTRA_CA_CERTS=" + authority,
	}
}

// Both servers go silent, also for new connections. One replica has been running, and one is starting.
func stopInSilence(s *site) {
	env := append(s.useEncryptedNATS(), "DATABASE_URL="+s.databaseThrough(s.PGProxy), "TIMEOUT=3600")
	running := s.replica(env...)
	s.awaitLog(running, ready)
	s.PGProxy.Freeze()
	starting := s.replica(env...)
	s.awaitLog(starting, "cannot consume")
	s.NATSProxy.Freeze()
	s.terminate(starting)
	s.terminate(running)
}

// expectLevelSessions waits for three hang-ups, each of which could leave a session behind for an hour.
func (s *site) expectLevelSessions(replica *sandbox.Process, most int) {
	s.T.Helper()
	s.awaitLines(replica, postgresIsSilent, 3)
	s.Await(`(SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend'
		AND pid <> pg_backend_pid() AND application_name <> 'migration') <= $1`, most)
}

func sessionsBehindALock(s *site) {
	s.impatientConsumer()
	s.publish("first")
	replica := s.replica("ATTEMPTS=1", "TIMEOUT=3600")
	s.expectEffects("first")
	migration := sandbox.Connect(s.T, s.Database)
	_, err := migration.Exec(s.T.Context(), `SET application_name = migration; BEGIN; LOCK processed_events`)
	s.Must(err)
	s.publish("next")
	s.expectLevelSessions(replica, s.loops())
	s.Must(migration.Close(s.T.Context()))
	s.expectEffects("first", "next")
}

// The trigger outlasts the deadline of the commit. The sequence shows that the first attempt has committed.
func slowCommit(s *site) {
	s.Exec(`CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM pg_sleep(16); RETURN NULL; END$$;
		CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON effects INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION slow()`)
	s.publish("slow")
	s.replica("ATTEMPTS=1")
	s.expectEffects("slow")
	s.expectRows(`SELECT last_value::text FROM effects_n_seq`, "1")
}
