package slot

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
)

func (b *slotDatabase) replace(fill func(Before) (Filled, error)) (Created, error) {
	return Replace(b.ctx(), b.cc, b.cfg, CreateOptions{}, func(_ context.Context, before Before) (Filled, error) {
		return fill(before)
	})
}

// idsIn returns the sorted ids of the rows that an exported snapshot sees.
func (b *slotDatabase) idsIn(snapshot string) []string {
	b.Helper()
	b.exec(`BEGIN ISOLATION LEVEL REPEATABLE READ`, `SET TRANSACTION SNAPSHOT `+quote.SQL(snapshot))
	defer b.exec(`COMMIT`)
	rows, _ := b.conn.Query(b.ctx(), `SELECT id::text FROM outbox ORDER BY id`)
	ids, err := pgx.CollectRows(rows, pgx.RowTo[string])
	b.must(err)
	return ids
}

// Each event is either in the snapshot that Replace hands to the repair, or comes through the new slot, whatever
// happens to the old slot meanwhile.
func TestReplaceSplitsTheEventsAtItsBegin(t *testing.T) {
	t.Parallel()
	b := slotDatabaseWithRecord(t)
	b.create()
	name := `'` + b.cfg.Slot + `'`
	dropSlot := `SELECT pg_drop_replication_slot(` + name + `)`
	var all []string
	for _, c := range []struct {
		name           string
		before, during []string
		oldSlots       int // while the repair fills the stream
	}{
		{name: "the old slot stays until the end", oldSlots: 1},
		{name: "the old slot is gone", before: []string{dropSlot}},
		{name: "the old slot has no publication", before: []string{`DROP PUBLICATION ` + b.cfg.Publication}},
		{
			name: "a failover manager creates a later slot", before: []string{dropSlot},
			during: []string{`SELECT pg_create_logical_replication_slot(` + name + `, 'pgoutput')`},
		},
	} {
		t.Log(c.name)
		b.exec(c.before...)
		all = append(all, b.insert(1)...)
		slices.Sort(all)
		var later []string
		created, err := b.replace(func(before Before) (Filled, error) {
			later = b.insert(1)
			if got := b.idsIn(before.Snapshot); !slices.Equal(got, all) {
				t.Errorf("the repair sees %q, want %q", got, all)
			}
			if n := b.slots(b.cfg.Slot); n != c.oldSlots {
				t.Errorf("%d old slots exist during the repair, want %d", n, c.oldSlots)
			}
			b.exec(c.during...)
			return Filled{}, nil
		})
		b.must(err)
		b.awaitNoWalsender()
		later = append(later, b.insert(1)...)
		b.wantThrough(later)
		if begin := b.begin(); begin.Start != JSONLSN(created.StartLSN) || begin.LSN != begin.Start || begin.Gap {
			t.Errorf("the slot begins at %s, and the record has %+v", created.StartLSN, begin)
		}
		all = append(all, later...)
	}
}

// The old slot is the only one that can still deliver its events, so it must outlive each repair that does not succeed.
func TestFailedReplaceLeavesTheOldSlot(t *testing.T) {
	t.Parallel()
	b := slotDatabaseWithRecord(t)
	b.must(b.inspect().Record(b.ctx(), b.conn, b.cfg, "why"))
	pending := b.insert(1)
	wantUnchanged := func(record Mark) {
		t.Helper()
		b.awaitNoWalsender()
		b.wantThrough(pending)
		if now := b.record(); now.String() != record.String() {
			t.Errorf("the record has changed:\n got %s\nwant %s", now, record)
		}
	}
	refused := func(Before) (Filled, error) {
		t.Error("the repair has begun")
		return Filled{}, nil
	}

	t.Log("a second repair is refused, and then the first one fails")
	record := b.record()
	errFill := errors.New("the broker is away")
	_, err := b.replace(func(Before) (Filled, error) {
		if _, err := b.replace(refused); err == nil || b.slots(temporaryName(b.cfg.Slot)) != 1 {
			t.Errorf("the second repair returned %v, and must leave the first one's slot", err)
		}
		return Filled{}, errFill
	})
	if !errors.Is(err, errFill) {
		t.Errorf("error = %v", err)
	}
	wantUnchanged(record)

	t.Log("the repair is not given the last of the slot's tables")
	b.exec(`CREATE TABLE second (LIKE outbox)`)
	b.withTables("outbox", "second").create()
	record = b.record()
	if _, err := b.replace(refused); !errors.As(err, new(*outbox.TableError)) {
		t.Errorf("error = %v", err)
	}
	wantUnchanged(record)
}

// The record of the new slot claims no more than the repair has done.
func TestReplaceRecordsWhatTheRepairHasLeft(t *testing.T) {
	t.Parallel()
	b := slotDatabaseWithRecord(t)
	replace := func(f Filled, during ...string) {
		t.Helper()
		_, err := b.replace(func(Before) (Filled, error) {
			b.exec(during...)
			return f, nil
		})
		b.must(err)
		b.awaitNoWalsender()
	}

	filled := Stream{Name: "S", Created: hour(1)}
	replace(Filled{Unsent: []string{"a", "b"}, Stream: filled})
	b.wantParked("a", "b")
	if begin := b.begin(); !begin.Stream.Is(filled) {
		t.Errorf("the record has stream %v, want %v", begin.Stream, filled)
	}

	replace(Filled{Incomplete: true})
	if begin := b.begin(); !begin.open() {
		t.Errorf("an incomplete repair leaves no gap: %+v", begin)
	}

	alter := `ALTER PUBLICATION ` + b.cfg.Publication
	replace(Filled{}, alter+` DROP TABLE outbox`, alter+` ADD TABLE outbox`)
	b.wantGap("a table was out of the publication, or filtered, for some time")

	t.Log("there is no room to park an event, so only the unsettled begin keeps its row")
	replace(Filled{Unsent: []string{strings.Repeat("x", maxParkedBytes)}})
	if begin := b.begin(); begin.Settled || !begin.At.After(b.record().firstServed()) {
		t.Errorf("the begin vouches for an event that is neither stored nor parked: %+v", begin)
	}
}

// AbortReplace ends only the session that has the temporary slot of this very slot, in this database.
func TestAbortReplaceEndsOnlyItsOwnRepair(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	elsewhere := slotDatabaseAt(t, sandbox.Database(t))
	b.create()
	own := temporaryName(b.cfg.Slot)
	for _, c := range []struct {
		name     string
		database *slotDatabase
		slot     string
		isOwn    bool
	}{
		{name: "the repair of another slot", database: b, slot: temporaryName(b.cfg.Slot + "_b")},
		{name: "a repair in another database", database: elsewhere, slot: own},
		{name: "its own repair", database: b, slot: own, isOwn: true},
	} {
		session := connect(t, c.database.cc)
		_, err := session.Exec(b.ctx(), `SELECT pg_create_logical_replication_slot($1, 'pgoutput', true)`, c.slot)
		b.must(err)
		if s := b.inspect(); c.slot != own && (s.Replacing || s.Refilling) {
			t.Errorf("%s passes for a repair of this slot", c.name)
		}
		b.must(AbortReplace(b.ctx(), b.conn, b.cfg))
		if gone := b.slots(c.slot) == 0; gone != c.isOwn {
			t.Fatalf("%s: the temporary slot is gone: %t", c.name, gone)
		}
		if !c.isOwn {
			_, err = session.Exec(b.ctx(), `SELECT pg_drop_replication_slot($1)`, c.slot)
			b.must(err)
		}
	}

	t.Log("another program streams from a lasting slot with the name of the temporary one")
	b.exec(`SELECT pg_copy_logical_replication_slot('` + b.cfg.Slot + `', '` + own + `', false)`)
	cc := b.cc.Copy()
	cc.RuntimeParams["replication"] = "database"
	program := connect(t, cc).PgConn()
	program.Exec(b.ctx(), `START_REPLICATION SLOT `+own+` LOGICAL 0/0
		(proto_version '1', publication_names '`+b.cfg.Publication+`')`)
	held := func() (bool, error) {
		return b.count(`SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1 AND active`, own) == 1, nil
	}
	sandbox.WaitFor(t, testLimit, "the slot to be held", held)
	b.must(AbortReplace(b.ctx(), b.conn, b.cfg))
	if still, _ := held(); !still {
		t.Error("the other program has lost its session")
	}
}

// Without room for the copy, a repair would fail only after it has dropped the old slot.
func TestReplaceNeedsRoomForBothSlots(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		old  *Slot
		free int
		fits bool
	}{{nil, 1, false}, {nil, 2, true}, {&Slot{}, 0, false}, {&Slot{}, 1, true}} {
		s := State{Slot: c.old, MaxSlots: 10, Slots: 10 - c.free}
		if err := s.RoomToReplace(); (err == nil) != c.fits {
			t.Errorf("old slot %t, %d free: %v", c.old != nil, c.free, err)
		}
	}
}

// The name is free when the repair begins. The slot that takes it meanwhile is not the old one, and must stay.
func TestReplaceSparesASlotThatHasTakenItsName(t *testing.T) {
	t.Parallel()
	b := slotDatabaseWithRecord(t)
	name := quote.SQL(b.cfg.Slot)
	dropSlot := `SELECT pg_drop_replication_slot(` + name + `)`
	b.awaitNoWalsender()
	b.exec(dropSlot)
	_, err := b.replace(func(Before) (Filled, error) {
		b.exec(`SELECT pg_create_physical_replication_slot(` + name + `)`)
		return Filled{}, nil
	})
	const standbys = `SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1 AND slot_type = 'physical'`
	if err == nil || b.count(standbys, b.cfg.Slot) != 1 {
		t.Errorf("a standby's slot is gone, or the repair has not failed: %v", err)
	}
	b.exec(dropSlot)
}

// Another client has created the slot just before this call has made the publication, so the slot may not be able to
// deliver its first events.
func TestOvertakenCreationRefusesASlotOlderThanItsPublication(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	c, ctx, done, err := startCreation(b.ctx(), b.cc, b.cfg, CreateOptions{})
	b.must(err)
	defer done()
	b.exec(`SELECT pg_create_logical_replication_slot(` + quote.SQL(b.cfg.Slot) + `, 'pgoutput')`)
	made, err := c.createPublication(ctx)
	b.must(err)
	if created, err := c.overtaken(ctx, made); err == nil || !strings.Contains(err.Error(), "at the same moment") {
		t.Errorf("got %+v and %v, want a refusal of the slot", created, err)
	}
}
