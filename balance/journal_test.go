package balance

import (
	"context"
	"reflect"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/healing"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// The notes of an interrupted repair suspend refusals, so they must not outlast the server on which they were true.
// The need to examine the slot must.
func TestJournalIsThatOfOneSlotOnOneServer(t *testing.T) {
	t.Parallel()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := t.Context()
	conn, err := pgx.Connect(ctx, sandbox.Database(t))
	check(err)
	defer func() { _ = conn.Close(context.Background()) }()
	_, err = conn.Exec(ctx, state.DDL+`CREATE TABLE outbox (id uuid); CREATE PUBLICATION own FOR TABLE outbox`)
	check(err)
	tables := []outbox.Table{{Schema: "public", Name: "outbox"}}
	server, err := slot.Inspect(ctx, conn, slot.Config{Slot: "own", Publication: "own", Tables: tables})
	check(err)
	empty, err := loadJournal(ctx, conn, "own", server)
	check(err)
	oldest := server.At.Add(-healing.LoopPeriod).UTC()
	noted := journal{
		Open: true, Server: empty.Server, Healed: []time.Time{oldest},
		Sending: true, Recent: true, Manual: true, RecentAfter: 1,
	}
	check(noted.save(ctx, conn, "own"))
	restart := func(s *slot.State) { s.Started = s.Started.Add(time.Microsecond) }
	aged := noted
	aged.Healed = []time.Time{}

	for story, c := range map[string]struct {
		slot   string
		change func(*slot.State)
		want   journal
	}{
		"the same server":  {"own", func(*slot.State) {}, noted},
		"a moment later":   {"own", func(s *slot.State) { s.At = s.At.Add(time.Microsecond) }, aged},
		"after a restart":  {"own", restart, journal{Open: true}},
		"after a failover": {"own", func(s *slot.State) { s.Timeline = "another" }, journal{Open: true}},
		"another slot":     {"neighbour", func(*slot.State) {}, journal{}},
	} {
		now := server
		c.change(&now)
		got, err := loadJournal(ctx, conn, c.slot, now)
		check(err)
		c.want.Server = got.Server
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", story, got, c.want)
		}
	}
}
