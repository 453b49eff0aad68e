package retention_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/retention"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/harness"
)

// On a promoted server, a pass that reads messages would copy its connection's settings for a replication connection.
// One from pgx.Connect2 has none to copy.
func TestPruneOnAConnectionOfConnect2(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{})
	sandbox.Require(t, err)
	t.Cleanup(func() { _ = pg.Close() })
	sandbox.Require(t, pg.Promote(t.Context()))
	s := &scene{World: harness.New(t, harness.Config{Postgres: pg}), t: t}
	s.deliver(insert("outbox", 1, old) + insert("outbox", 2, old) + insert("outbox", 3, old))
	s.must(s.Stream().DeleteMsg(t.Context(), 2)) // so the pass must read the messages

	conn, err := pgx.Connect2(t.Context(), s.Database, pgx.ConnectOptions2{})
	s.must(err)
	defer conn.Close(t.Context())
	names := slot.Config{Slot: s.Slot, Publication: s.Publication, Tables: []outbox.Table{{Schema: "public", Name: "outbox"}}}
	names.Layout.Subject, err = outbox.ParseTemplate(s.Subject("{topic}"))
	s.must(err)
	_, err = retention.Prune(s.Context(), conn, retention.Config{Slot: names, OlderThan: 24 * time.Hour, NATS: s.NC, Stream: s.StreamName})
	s.must(err)
	s.expectRows("outbox", 2)
}
