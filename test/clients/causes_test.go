package clients

import (
	"net/url"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

const grantsLink = "docs/production.md#6-prepare-the-consumers"

// PostgreSQL answers each login, at the start and later, so no line may say that it is away or read-only.
func refusedLogin(s *site) {
	role, login := s.narrowRole()
	s.Exec(`ALTER ROLE ` + role + ` CONNECTION LIMIT 0`)
	s.publish("first")
	replica := s.replica(login)
	s.awaitLog(replica, "too many connections")
	s.Exec(`ALTER ROLE ` + role + ` CONNECTION LIMIT -1`)
	s.expectEffects("first")

	s.Exec(`ALTER ROLE ` + role + ` PASSWORD 'another'`)
	s.Exec(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = $1`, role)
	s.publish("next")
	s.awaitLog(replica, "password authentication failed")
	s.expectLines(replica, "accepts writes", 0)
	s.expectLines(replica, "unreachable", 0)
}

// The role can neither create the tables, nor use those that a migration has created.
func missingGrants(s *site) {
	role := sandbox.Name(s.T)
	s.Exec(`CREATE ROLE ` + role + ` LOGIN PASSWORD 'secret'; REVOKE CREATE ON SCHEMA public FROM PUBLIC`)
	address, err := url.Parse(s.Database)
	s.Must(err)
	address.User = url.UserPassword(role, "secret")
	expectAdvice := func(texts ...string) {
		replica := s.replica("DATABASE_URL=" + address.String())
		if code := s.exitCode(replica); code != 1 {
			s.T.Errorf("exit code %d", code)
		}
		harness.Says(s.T, "the error", replica.Tail(), texts...)
		s.expectLines(replica, "a-table-of-your-own", 0)
	}
	expectAdvice("permission denied for schema public", "relay outbox ddl --inbox", grantsLink)
	s.Exec(inbox.DDL())
	expectAdvice("permission denied for table", grantsLink)
}

func serverWithoutJetStream(s *site) {
	plain := sandbox.NATSServer(s.T, &server.Options{})
	s.awaitLog(s.replica("NATS_URL="+plain.ClientURL()), "JetStream is not enabled")
}
