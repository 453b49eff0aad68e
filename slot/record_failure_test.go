package slot

import (
	"context"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// failWrites makes each write of the record fail as a cancelled statement does.
func (b *slotDatabase) failWrites() {
	b.exec(`CREATE FUNCTION cancelled() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE query_canceled; END'`,
		`CREATE TRIGGER cancelled BEFORE INSERT ON relay_state.slots EXECUTE FUNCTION cancelled()`)
}

// A write that another attempt can complete is an error, and not a missing privilege. The old slot must outlive it,
// because nothing records its successor.
func TestFailedWriteOfTheMarkIsAnError(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := slotDatabaseWithRecord(t)
	b.must(b.inspect().Record(b.ctx(), b.conn, b.cfg, "why"))
	pending := b.insert(1)
	b.failWrites()
	wantCancelled := func(call string, err error) {
		t.Helper()
		if sqlState(err) != "57014" {
			t.Errorf("%s returned %v", call, err)
		}
	}
	for _, f := range []Filled{{}, {Unsent: []string{"a"}}} {
		_, err := Replace(b.ctx(), b.cc, b.cfg, CreateOptions{}, func(context.Context, Before) (Filled, error) { return f, nil })
		wantCancelled("Replace", err)
		b.awaitNoWalsender()
		_, err = b.inspect().RecordRepair(b.ctx(), b.conn, b.cfg, f)
		wantCancelled("RecordRepair", err)
	}
	if b.inspect().Repaired(b.ctx(), b.conn, b.cfg, Filled{}) == "" {
		t.Error("Repaired, which has no error, returned no statement")
	}
	wantCancelled("Drop", Drop(b.ctx(), b.conn, b.cfg, DropOptions{Force: true}))
	if b.inspect().Slot == nil || len(b.through()) != len(pending) {
		t.Fatal("the old slot is gone")
	}
	b.exec(`SELECT pg_drop_replication_slot('` + b.cfg.Slot + `')`)
	_, err := Create(b.ctx(), b.cc, b.cfg, CreateOptions{})
	wantCancelled("Create", err)
}
