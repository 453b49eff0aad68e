package relaytest_test

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/pipeline"
	"github.com/relay/relay/stream"
)

// Start passes the string to package pipeline, and also connects with it itself.
func TestStartReadsURLsAsTheCommandsDo(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, form := range map[string]string{
		"quotes": `"postgres://%[4]s:%[5]s@%[1]s:%[2]d/%[3]s?sslmode=disable"` + "\n",
		"ORM":    "postgresql+asyncpg://%[4]s:%[5]s@%[1]s:%[2]d/%[3]s?schema=public&pool_size=9",
		"JDBC":   "jdbc:postgresql://%s:%d/%s?user=%s&password=%s",
		"Npgsql": "Host=%s;Port=%d;Database=%s;Username=%s;Password=%s",
		"PDO":    "pgsql:host=%s;port=%d;dbname=%s;user=%s;password=%s",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			conn := connect(t, sandbox.Database(t))
			c := conn.Config()
			relay := start(t, pipeline.Config{
				DatabaseURL: fmt.Sprintf(form, c.Host, c.Port, c.Database, c.User, c.Password),
				NATS:        stream.ConnConfig{URL: sandbox.NATSServer(t, &server.Options{JetStream: true}).ClientURL()},
			})
			exec(t, conn, `INSERT INTO outbox (topic, payload) VALUES ('a', '1')`)
			if events := relay.Published(t); len(events) != 1 {
				t.Errorf("%d events are published, want 1", len(events))
			}
		})
	}
}
