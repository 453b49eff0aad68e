package clients

import (
	"os"
	"path/filepath"
	"strings"

	"github.com/relay/relay/internal/sandbox"
)

// The callback waits for both servers, precedes a retry that never ends, and does not repeat after an outage.
func onReady(s *site, env ...string) {
	const called = "told the probe"
	s.publish("first")
	s.expectRefusal("no probe", append(env, "ON_READY=fails")...)

	env = append(env, "ON_READY=1", "DATABASE_URL="+s.databaseThrough(s.PGProxy), "TIMEOUT=3600")
	for _, proxy := range []*sandbox.Proxy{s.PGProxy, s.NATSProxy} {
		s.Must(proxy.Refuse(s.T.Context(), true))
		replica := s.replica(env...)
		s.awaitLog(replica, "onnect")
		s.terminate(replica)
		s.expectLines(replica, called, 0)
		s.Must(proxy.Refuse(s.T.Context(), false))
	}

	s.requestRetry("OUTBOX", placed, "retried")
	s.Exec(`UPDATE inbox_dead SET payload = '"waits at the gate"'; ` + closeGate)
	replica := s.replica(env...)
	s.awaitLog(replica, called)
	s.Exec(openGate)
	s.expectEffects("retried", "first")
	s.PGProxy.Cut()
	s.awaitLines(replica, ready, 2)
	s.expectLines(replica, called, 1)
}

// The function reads a file, which is missing at first. Then the role gets a new password.
func urlFunction(s *site, env ...string) {
	role, login := s.narrowRole()
	address := strings.TrimPrefix(login, "DATABASE_URL=")
	file := filepath.Join(s.T.TempDir(), "url")
	s.impatientConsumer()
	s.publish("first")
	replica := s.replica(append(env, "URL_FILE="+file, "ATTEMPTS=1")...)
	s.awaitLog(replica, "the function for database")
	s.Must(os.WriteFile(file, []byte("a secret"), 0o600))
	s.awaitLog(replica, "want postgres://")
	s.Must(os.WriteFile(file, []byte(address), 0o600))
	s.expectEffects("first")

	s.Exec(`ALTER ROLE ` + role + ` PASSWORD 'new-secret'`)
	s.Exec(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = $1`, role)
	s.awaitLog(replica, "password authentication failed")
	s.publish("next")
	s.Must(os.WriteFile(file, []byte(strings.Replace(address, "secret", "new-secret", 1)), 0o600))
	s.expectEffects("first", "next")
}

func urlFunctionHangs(s *site) {
	file := filepath.Join(s.T.TempDir(), "url")
	s.Must(os.WriteFile(file, []byte("hangs"), 0o600))
	s.publish("first")
	replica := s.replica("URL_FILE=" + file)
	s.awaitLog(replica, "has not answered")
	s.Must(os.WriteFile(file, []byte(s.Database), 0o600))
	s.expectEffects("first")
	s.terminate(replica)
}
