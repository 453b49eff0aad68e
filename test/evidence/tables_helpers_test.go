package evidence

import (
	"testing"

	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

const (
	serialOutbox   = `CREATE TABLE outbox (id serial, topic text, payload text, created_at timestamptz DEFAULT now())`
	restartNumbers = `TRUNCATE outbox RESTART IDENTITY; INSERT INTO outbox (topic, payload) VALUES ('a', 'second')`
)

const serialTable = `CREATE TABLE outbox (id bigserial PRIMARY KEY, topic text, payload jsonb, created_at timestamptz)`

func writeSerial(s *fixture.Scene, topic string) {
	s.Exec(`INSERT INTO outbox (topic, payload, created_at) VALUES ($1, '1', `+s.CreatedAt+`)`, topic)
}

// twoPartitions has a stream that keeps no message. The next events go to the old partition, which is named half.
func twoPartitions(t *testing.T) *fixture.Scene {
	t.Helper()
	s := fixture.NewScene(t, harness.Config{Stream: harness.AsInterest, DDL: []string{
		`CREATE TABLE outbox (id uuid, topic text, payload jsonb, created_at timestamptz) PARTITION BY RANGE (created_at)`,
		`CREATE TABLE half PARTITION OF outbox FOR VALUES FROM (MINVALUE) TO (now() - interval '30 d')`,
		`CREATE TABLE young PARTITION OF outbox FOR VALUES FROM (now() - interval '1 d') TO (MAXVALUE)`,
	}})
	s.CreatedAt = "now() - interval '45 d'"
	return s
}
