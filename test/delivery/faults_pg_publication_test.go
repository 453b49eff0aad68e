package delivery

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// unpublished is a way in which the outbox table leaves its publication, and what the relay has to say about it.
type unpublished struct {
	name  string
	by    func(w *harness.World) []string // statements
	texts []string
}

func unpublishedWays() []unpublished {
	return []unpublished{
		{
			"table made again",
			func(*harness.World) []string {
				return []string{
					`ALTER TABLE outbox RENAME TO outbox_old`, `CREATE TABLE outbox (LIKE outbox_old INCLUDING ALL)`, `DROP TABLE outbox_old`,
				}
			},
			[]string{"does not contain the table public.outbox as it is now", "ADD TABLE", "relay repair"},
		},
		{
			"table taken out",
			func(w *harness.World) []string {
				return []string{`ALTER PUBLICATION ` + fixture.Ident(w.Publication) + ` DROP TABLE outbox`}
			},
			[]string{"does not contain the table public.outbox", "ADD TABLE", "relay repair"},
		},
		{
			"publication dropped",
			func(w *harness.World) []string { return []string{`DROP PUBLICATION ` + fixture.Ident(w.Publication)} },
			[]string{"publication", "does not exist although the slot does", "relay repair"},
		},
	}
}

// unpublish does it in one transaction.
func (u unpublished) unpublish(t *testing.T, w *harness.World) {
	t.Helper()
	tx, err := w.Conn.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, sql := range u.by(w) {
		if _, err := tx.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
	if err := tx.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// The outbox table is no longer in the publication. Relay refuses to start, repairs nothing by itself, and prints the
// way out.
func TestUnpublishedTableStopsRelayAtStart(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, way := range sandbox.Scale(unpublishedWays()[:1], unpublishedWays()) {
		w := harness.New(t, harness.Config{Stream: harness.Window100ms})
		fixture.Insert(w, 1, 2)
		relay := w.Start()
		w.WaitCount(2)
		w.WaitConfirmed()
		harness.Stopped(t, relay)
		way.unpublish(t, w)
		fixture.Insert(w, 3, 5)
		t.Log(way.name)
		harness.Refuses(t, w, 6, way.texts...)
		code, stdout, stderr := w.Do("status")
		if code != 3 {
			t.Errorf("status: exit %d, want 3\n%s%s", code, stdout, stderr)
		}
		harness.Says(t, "status", stdout+stderr, way.texts[0])
	}

	// The way out: after ADD TABLE a repair sends what was written before, and only that.
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	unpublishedWays()[0].unpublish(t, w)
	fixture.Insert(w, 1, 3)
	harness.Refuses(t, w, 6)
	w.Exec(`ALTER PUBLICATION ` + fixture.Ident(w.Publication) + ` ADD TABLE "public"."outbox"`)
	relay := w.Start()
	harness.Leads(t, relay)
	w.WaitConfirmed()
	fixture.Insert(w, 4, 4)
	w.WaitCount(1)
	w.MustDo("repair", "--yes")
	w.ExpectIDs(append(fixture.EventIDs(4, 4), fixture.EventIDs(1, 3)...))
	harness.Stopped(t, relay)

	w.Exec(`DROP TABLE outbox`)
	harness.Refuses(t, w, 6, "table public.outbox", "does not exist", "relay outbox create")
}

// Relay checks the publication before each session, not only when it starts.
func TestUnpublishedTableStopsRelayAtReconnect(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, way := range sandbox.Scale(unpublishedWays()[:1], unpublishedWays()) {
		w := harness.New(t, harness.Config{Stream: harness.Window100ms})
		relay := w.Start()
		fixture.Insert(w, 1, 2)
		w.WaitCount(2)
		w.WaitConfirmed()
		way.unpublish(t, w)
		refuse(t, w.PGProxy, true)
		w.WaitSlotFree() // until then the slot may move
		before := harness.Catalogue(t, w.Conn, w.Slot)
		refuse(t, w.PGProxy, false)
		t.Log(way.name)
		harness.Exits(t, relay, 6, way.texts...)
		if after := harness.Catalogue(t, w.Conn, w.Slot); after != before {
			t.Errorf("the catalogue was\n%s\nand is\n%s", before, after)
		}
	}
}

// The outbox table leaves the publication during a session. PostgreSQL does not report the reason, so relay checks the
// catalogue every 5 s, and stops.
func TestUnpublishedTableStopsRunningRelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	ways := unpublishedWays()
	worlds, relays := make([]*harness.World, len(ways)), make([]*harness.Relay, len(ways))
	for i := range ways { // all at once: one wait is enough
		worlds[i] = harness.New(t, harness.Config{Stream: harness.Window100ms})
		relays[i] = worlds[i].Start()
		fixture.Insert(worlds[i], 1, 2)
		worlds[i].WaitCount(2)
		worlds[i].WaitConfirmed()
	}
	for i, way := range ways {
		way.unpublish(t, worlds[i])
		fixture.Insert(worlds[i], 3, 5)
	}
	for i, way := range ways {
		harness.Exits(t, relays[i], 6, way.texts...)
		if n := worlds[i].Count(); n != 2 {
			t.Errorf("%s: %d messages", way.name, n)
		}
	}
}

// Relay checks the catalogue every 5 s while publishing is paused, too.
func TestUnpublishedTableStopsPausedRelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Window100ms})
	// A leader that yields would find the fault as a standby, and one that drains would wait for NATS.
	relay := w.Start("--ack-timeout=1s", "--yield-after=0", "--drain-timeout=1h")
	fixture.Insert(w, 1, 2)
	w.WaitCount(2)
	w.NATSProxy.Freeze()
	fixture.Insert(w, 3, 3)
	relay.WaitLog("publishing is paused")
	way := unpublishedWays()[1]
	way.unpublish(t, w)
	harness.Exits(t, relay, 6, way.texts...)
	w.NATSProxy.Thaw()
}
