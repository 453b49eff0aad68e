package environment

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

func insertInto(w *harness.World, table string, n int) {
	w.Exec(`INSERT INTO `+table+` (id, topic, payload) VALUES ($1, 'x', '{}')`, fixture.EventID(n))
}

// Rows of published children are events of the parent, also those of a child that is created under the running leader.
func TestChildrenAreDelivered(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{NoSlot: true, Stream: harness.Window100ms})
	w.Exec(`CREATE TABLE child (extra int) INHERITS (outbox)`)
	w.MustDo("slot", "create")
	subject := "--subject=" + w.Subject("{table}")
	relay := w.Start(subject)
	insertInto(w, "child", 1)
	w.WaitCount(1)
	large := `"` + strings.Repeat("x", 300<<10) + `"` // more than the read buffer
	w.Exec(`BEGIN`)
	w.Exec(`CREATE TABLE grandchild () INHERITS (child)`)
	w.Exec(`ALTER PUBLICATION ` + fixture.Ident(w.Publication) + ` ADD TABLE grandchild`)
	w.Exec(`INSERT INTO grandchild (id, topic, payload) VALUES ($1, 'x', $2)`, fixture.EventID(2), large)
	insertInto(w, "outbox", 3)
	w.Exec(`COMMIT`)
	w.ExpectIDs(fixture.EventIDs(1, 3))
	if m := w.Messages()[1]; m.Subject != w.Subject("outbox") || m.Body != large {
		t.Errorf("subject %s, %d bytes", m.Subject, len(m.Body))
	}
	w.WaitConfirmed()
	w.MustDo("status", subject)
	w.Exec(`UPDATE outbox SET created_at = created_at - interval '2 hours'`)
	w.MustDo("outbox", "prune", "--older-than=1h", subject)
	fixture.ExpectKept(t, w, fixture.EventIDs(1, 2)...)
	harness.Stopped(t, relay)
}

// PostgreSQL sends no row of an unpublished child. Everything fails until the printed way out has delivered them.
func TestUnpublishedChildStopsRelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	relay := w.Start()
	harness.Leads(t, relay)
	w.Exec(`CREATE UNLOGGED TABLE "Chunk 1" () INHERITS (outbox)`)
	insertInto(w, `"Chunk 1"`, 1)
	harness.Exits(t, relay, 6, `public."Chunk 1"`)
	harness.Exits(t, w.Start(), 6, `public."Chunk 1"`)
	var out string
	for _, command := range []string{"doctor", "status"} {
		var code int
		if code, out, _ = w.Do(command); code == 0 {
			t.Errorf("%s: exit 0", command)
		}
		harness.Says(t, command, out, `"Chunk 1"`, "relay repair")
	}
	fixture.PasteStatement(t, w, out, "DO $$")
	w.MustDo("repair", "--yes", "--wait=0s")
	insertInto(w, `"Chunk 1"`, 2)
	relay = w.Start()
	w.ExpectIDs(fixture.EventIDs(1, 2))
	w.WaitConfirmed()
	w.MustDo("status")
	harness.Stopped(t, relay)
}

// No relay has seen the child while it was unpublished. status fails all the same, until a repair.
func TestChildPublishedLateIsAGap(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	w.Exec(`CREATE TABLE chunk () INHERITS (outbox)`)
	insertInto(w, "chunk", 2)
	w.Exec(`ALTER PUBLICATION ` + fixture.Ident(w.Publication) + ` ADD TABLE chunk`)
	insertInto(w, "chunk", 1)
	relay := w.Start()
	w.WaitCount(1)
	w.WaitConfirmed()
	code, out, _ := w.Do("status")
	if code == 0 {
		t.Error("status: exit 0")
	}
	harness.Says(t, "status", out, "public.chunk", "relay repair")
	w.MustDo("repair", "--yes")
	w.ExpectIDs(fixture.EventIDs(1, 2))
	w.WaitConfirmed()
	w.MustDo("status")
	harness.Stopped(t, relay)
}

// Rows that were written while publish_via_partition_root was off arrive under the name of their partition.
func TestRowsUnderPartitionNameAreDelivered(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms, DDL: []string{
		`CREATE TABLE outbox (id uuid, topic text, payload jsonb) PARTITION BY LIST (topic)`,
		`CREATE TABLE rest PARTITION OF outbox DEFAULT`,
	}})
	for i, viaRoot := range []string{"false", "true"} {
		w.Exec(`ALTER PUBLICATION ` + fixture.Ident(w.Publication) + ` SET (publish_via_partition_root = ` + viaRoot + `)`)
		insertInto(w, "outbox", i+1)
	}
	relay := w.Start()
	w.ExpectIDs(fixture.EventIDs(1, 2))
	harness.Stopped(t, relay)
}
