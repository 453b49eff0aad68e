package test

import (
	"testing"

	"github.com/relay/relay/test/harness"
)

const (
	serialOutbox   = `CREATE TABLE outbox (id serial, topic text, payload text, created_at timestamptz DEFAULT now())`
	restartNumbers = `TRUNCATE outbox RESTART IDENTITY; INSERT INTO outbox (topic, payload) VALUES ('a', 'second')`
)

const serialTable = `CREATE TABLE outbox (id bigserial PRIMARY KEY, topic text, payload jsonb, created_at timestamptz)`

func (s *scene) writeSerial(topic string) {
	s.Exec(`INSERT INTO outbox (topic, payload, created_at) VALUES ($1, '1', `+s.createdAt+`)`, topic)
}

const keylessTable = `CREATE TABLE outbox (id uuid, topic text, payload jsonb, created_at timestamptz)`

func keylessScene(t *testing.T) *scene {
	t.Helper()
	return newScene(t, harness.Config{DDL: []string{keylessTable}})
}
