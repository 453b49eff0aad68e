package slot

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// slots returns how many slots of the cluster have a name.
func (b *slotDatabase) slots(name string) int {
	b.Helper()
	return b.count(`SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1`, name)
}

func (b *slotDatabase) publications() int {
	b.Helper()
	return b.count(`SELECT count(*) FROM pg_publication WHERE pubname = $1`, b.cfg.Publication)
}

// begin returns the recorded begin of the slot, which must exist.
func (b *slotDatabase) begin() Begin {
	b.Helper()
	begin, recorded := b.record().Slots[b.cfg.Slot]
	if !recorded {
		b.Fatalf("the record lacks slot %s", b.cfg.Slot)
	}
	return begin
}

func (b *slotDatabase) record() Mark {
	b.Helper()
	m, err := ReadMark(b.ctx(), b.conn, b.cfg)
	b.must(err)
	return m
}

func (b *slotDatabase) wantThrough(want []string) {
	b.Helper()
	if got := b.through(); !slices.Equal(got, want) {
		b.Errorf("slot %s delivers %q, want %q", b.cfg.Slot, got, want)
	}
}

// wantDropRefused expects that Drop refuses the slot for its events, with or without the publication, and that slot
// and publication stay.
func (b *slotDatabase) wantDropRefused(says string) {
	b.Helper()
	publications := b.publications()
	for _, o := range []DropOptions{{}, {Publication: true}} {
		err := Drop(b.ctx(), b.conn, b.cfg, o)
		if !errors.Is(err, ErrSlotUndelivered) || !strings.Contains(err.Error(), says) {
			b.Errorf("%+v: error = %v, want a refusal with %q", o, err, says)
		}
		if b.slots(b.cfg.Slot) != 1 || b.publications() != publications {
			b.Fatalf("%+v: the slot or its publication is gone, with an event undelivered", o)
		}
	}
}

// One event keeps a slot from being dropped, however hard it is to count, and the count does not use it up.
func TestDropRefusesASingleEvent(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	b.create()
	alter := `ALTER PUBLICATION ` + b.cfg.Publication
	deliver := `SELECT pg_replication_slot_advance('` + b.cfg.Slot + `', pg_current_wal_insert_lsn())`

	t.Log("the slot has moved without decoding, so the count reads a copy of it")
	b.insert(1)
	b.exec(deliver)
	pending := b.insert(1)
	b.wantDropRefused("1 events to deliver")
	b.wantThrough(pending)

	t.Log("the slot has decoded, so the count reads the slot itself")
	b.wantDropRefused("1 events to deliver")
	b.wantThrough(pending)

	t.Log("the role may drop the slot, but may not read it")
	blind := b.stranger()
	b.exec(`ALTER ROLE ` + blind.cc.RuntimeParams["role"] + ` REPLICATION`)
	b.exec(`REVOKE EXECUTE ON FUNCTION pg_logical_slot_peek_binary_changes FROM PUBLIC`)
	blind.wantDropRefused("an unknown number of events")

	t.Log("the count stops at its limit, among the changes of another table")
	b.exec(fmt.Sprintf(`CREATE TABLE other AS SELECT generate_series(1, %d) AS id`, maxCounted))
	b.exec(`ALTER TABLE other REPLICA IDENTITY FULL`)
	b.exec(alter+` ADD TABLE other`, alter+` SET (publish = 'insert, delete')`, deliver)
	b.exec(`DELETE FROM other`)
	pending = b.insert(1)
	b.wantDropRefused("0 events or more")
	b.wantThrough(pending)
	if b.begin().Dropped {
		t.Error("a refused drop is recorded, so no automatic repair would replace the slot")
	}

	t.Log("the publication was dropped after the event")
	b.exec(deliver)
	b.insert(1)
	b.exec(`DROP PUBLICATION ` + b.cfg.Publication)
	b.insert(1)
	b.wantDropRefused("to deliver")
}

// Force gives up the slot's own events. It does not reach a slot that only has the same name.
func TestNoForceDropsAForeignSlot(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	elsewhere := slotDatabaseAt(t, sandbox.Database(t))
	name := `'` + b.cfg.Slot + `'`
	b.exec(`CREATE PUBLICATION ` + b.cfg.Publication + ` FOR TABLE outbox WITH (publish = 'insert')`)
	for _, c := range []struct {
		owner  *slotDatabase
		create string
	}{
		{b, `SELECT pg_create_physical_replication_slot(` + name + `)`},
		{b, `SELECT pg_create_logical_replication_slot(` + name + `, 'test_decoding')`},
		{elsewhere, `SELECT pg_create_logical_replication_slot(` + name + `, 'pgoutput')`},
	} {
		c.owner.exec(c.create)
		errDrop := Drop(b.ctx(), b.conn, b.cfg, DropOptions{Force: true, Publication: true})
		_, errReplace := b.replace(func(Before) (Filled, error) { return Filled{}, nil })
		if !errors.Is(errDrop, ErrSlotForeign) || !errors.Is(errReplace, ErrSlotForeign) {
			t.Errorf("%s: Drop returned %v, and Replace %v", c.create, errDrop, errReplace)
		}
		if b.slots(b.cfg.Slot) != 1 || b.publications() != 1 {
			t.Fatalf("%s: the slot or the publication is gone", c.create)
		}
		c.owner.exec(`SELECT pg_drop_replication_slot(` + name + `)`)
		b.awaitNoWalsender()
	}
}

// A relay takes the slot after Drop has checked it, while Drop waits for the lock of the record.
func TestDropLeavesASlotThatIsTakenAtTheLastMoment(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	b.create()
	dropper := connect(t, b.cc)
	ctx := b.ctx()
	err := b.whileItWaitsForTheRecord(
		func() error { return Drop(ctx, dropper, b.cfg, DropOptions{}) },
		func() { b.hold() },
	)
	if !errors.Is(err, ErrSlotActive) || !b.inspect().Slot.Active {
		t.Errorf("error = %v, want a refusal that leaves the slot to its holder", err)
	}
}
