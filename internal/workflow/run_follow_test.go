package workflow_test

import (
	"context"
	"testing"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// A table joins the slot and is dropped again, and the standby never sees a stored set-up that names it.
func TestStandbyForgetsATableThatHasLeft(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newShop(t)
	s.do("setup"+s.mapping, 0, "")
	s.holdSlot()
	standby := s.start("run").await("standing by")

	s.Exec("CREATE TABLE returns " + shopTable)
	layout, err := outbox.Layout{}.WithColumn("id=event_id")
	if err != nil {
		t.Fatal(err)
	}
	returns := []outbox.Table{{Schema: "public", Name: "returns"}}
	cfg := slot.Config{Slot: s.Slot, Publication: "shop", Tables: returns, Layout: layout}
	if _, err := slot.Create(t.Context(), s.Conn.Config(), cfg, slot.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	standby.await(`tables \"public.events, public.returns\" instead of`)

	s.Exec("DROP TABLE returns")
	standby.await(`tables \"public.events\" instead of`).stop()
}

// holdSlot stands in for a leader that stores no set-up.
func (s *shop) holdSlot() {
	s.t.Helper()
	config := s.Conn.Config().Config
	config.RuntimeParams["replication"] = "database"
	config.RuntimeParams["wal_sender_timeout"] = "0"
	conn, err := pgconn.ConnectConfig(s.t.Context(), &config)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = conn.Close(context.Background()) })
	options := pglogrepl.StartReplicationOptions{PluginArgs: []string{"proto_version '1'", "publication_names 'shop'"}}
	if err := pglogrepl.StartReplication(s.t.Context(), conn, s.Slot, 0, options); err != nil {
		s.t.Fatal(err)
	}
}
