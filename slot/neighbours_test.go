package slot

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// withTables returns the slotDatabase of a relay that is given these tables of schema public.
func (b *slotDatabase) withTables(names ...string) *slotDatabase {
	other := *b
	other.cfg.Tables = nil
	for _, name := range names {
		other.cfg.Tables = append(other.cfg.Tables, outbox.Table{Schema: "public", Name: name})
	}
	return &other
}

// neighbour returns the slotDatabase of a second relay for the same tables, with its own slot and publication.
func (b *slotDatabase) neighbour() *slotDatabase {
	other := *b
	other.cfg.Slot += "_b"
	other.cfg.Publication += "_b"
	return &other
}

// Two relays serve one table, and park the same id. Nothing that one of them does reaches the other.
func TestNeighbourKeepsItsSlotAndRecord(t *testing.T) {
	t.Parallel()
	b := slotDatabaseWithRecord(t)
	neighbour := b.neighbour()
	neighbour.create()
	b.must(Park(b.ctx(), b.conn, neighbour.cfg, []string{"a"}))
	b.must(neighbour.inspect().Record(b.ctx(), b.conn, neighbour.cfg, "theirs"))
	pending := b.insert(1)
	b.wantParked()
	b.wantGap("")
	comment := neighbour.inspect().Publication.Comment
	stored := neighbour.inspect().Publication.stored
	for _, step := range []struct {
		name string
		do   func() error
	}{
		{"Park", func() error { return Park(b.ctx(), b.conn, b.cfg, []string{"a"}) }},
		{"Unpark", func() error { return Unpark(b.ctx(), b.conn, b.cfg, []string{"a"}) }},
		{"Replace", func() error {
			_, err := b.replace(func(Before) (Filled, error) { return Filled{}, nil })
			return err
		}},
		// Only the neighbour's slot still has the event.
		{"Drop", func() error { return Drop(b.ctx(), b.conn, b.cfg, DropOptions{Publication: true}) }},
	} {
		if err := step.do(); err != nil {
			t.Fatalf("%s: %v", step.name, err)
		}
		neighbour.wantThrough(pending)
		if p := neighbour.inspect().Publication; p.Comment != comment || p.stored != stored {
			t.Fatalf("%s has changed the neighbour's record to %q and %q", step.name, p.Comment, p.stored)
		}
	}
	b.wantNothingLeft()
	if n := b.count(`SELECT count(*) FROM relay_state.slots`); n != 1 {
		t.Errorf("relay_state has %d records, want only the neighbour's", n)
	}
}

// What a neighbour publishes or holds says nothing about this relay.
func TestInspectTakesNothingFromANeighbour(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	b.exec(`CREATE TABLE second (LIKE outbox)`, `CREATE TABLE third (LIKE outbox)`)
	neighbour := b.neighbour().withTables("outbox", "second", "third")
	neighbour.create()
	if s := b.inspect(); s.Slot != nil || s.Publication != nil {
		t.Fatalf("slot %+v, publication %+v", s.Slot, s.Publication)
	}
	b.create()
	neighbour.hold()

	s := b.withTables("outbox", "second").inspect()
	if second := s.Tables[1]; second.Published || second.Member || len(s.Others) > 0 {
		t.Errorf("the second table is %+v, and the others are %v", second, s.Others)
	}
	holder, err := HolderPID(b.ctx(), b.conn, b.cfg.Slot)
	b.must(err)
	commits, err := InspectCommits(b.ctx(), b.conn, b.cfg.Slot)
	b.must(err)
	if holder != 0 || commits.HolderPID != 0 || s.Slot.Active {
		t.Errorf("the slot seems to be held, by %d or %d", holder, commits.HolderPID)
	}

	t.Log("the table leaves this publication and returns, while it stays in the neighbour's")
	alter := `ALTER PUBLICATION ` + b.cfg.Publication
	b.exec(alter+` DROP TABLE outbox`, alter+` ADD TABLE outbox`)
	b.wantGap("a table was out of the publication, or filtered, for some time")
	neighbour.wantGap("")
}

// A failed creation removes the publication only if it has made it, and no slot of its name needs it.
func TestUndoDropsOnlyAPublicationThatNobodyNeeds(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	neighbour := b.neighbour()
	neighbour.create()
	b.create()
	cause := errors.New("the creation has failed")
	undo := func(made bool) {
		t.Helper()
		c := creation{cc: b.cc, cfg: b.cfg}
		if err := c.undo(b.ctx(), made, cause); !errors.Is(err, cause) {
			t.Errorf("error = %v", err)
		}
	}
	undo(true)
	if b.publications() != 1 {
		t.Fatal("the slot of a concurrent call has lost its publication")
	}
	b.exec(`SELECT pg_drop_replication_slot('` + b.cfg.Slot + `')`)
	undo(false)
	if b.publications() != 1 {
		t.Fatal("a publication that somebody else has made is gone")
	}
	undo(true)
	b.wantNothingLeft()
	if neighbour.publications() != 1 {
		t.Error("the neighbour's publication is gone")
	}
}

// A cancelled creation ends only its own walsender, although another session has a slot of that name by now.
func TestCancelledCreationSparesAnotherSession(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	b.exec(`SELECT pg_create_logical_replication_slot('` + b.cfg.Slot + `', 'pgoutput', true)`)
	c := creation{cc: b.cc.Copy(), cfg: b.cfg}
	c.cc.RuntimeParams["application_name"] = b.cfg.Slot
	const endedWalsender = 1
	stop := errors.New("cancelled")
	ctx := b.ctx()
	done := make(chan error, 1)
	go func() { done <- c.removeCancelled(ctx, endedWalsender, stop) }()
	sandbox.WaitFor(t, testLimit, "the clean-up to wait for the slot", func() (bool, error) {
		const inspecting = `SELECT count(*) FROM pg_stat_activity
			WHERE application_name = $1 AND query ~ 'RECURSIVE|pg_control_system'`
		return b.count(inspecting, b.cfg.Slot) > 0, nil
	})
	b.exec(`SELECT pg_drop_replication_slot('` + b.cfg.Slot + `')`)
	if err := <-done; !errors.Is(err, stop) || strings.Contains(err.Error(), "left behind") {
		t.Errorf("error = %v", err)
	}
}

// An id counts as absent only if its own table lacks it, and the caller's last transaction is visible.
func TestAbsentAsksOnlyItsOwnTable(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	b.exec(`CREATE TABLE second (LIKE outbox INCLUDING DEFAULTS)`)
	own := b.insert(1)
	theirs := b.withTables("second").insert(1)
	ids := slices.Concat(own, theirs)
	committed := uint32(b.count(`SELECT xmin::text::bigint FROM second`))
	cfg, s := b.withTables("second", "outbox").inspect().Of(b.cfg, b.cfg.Tables[0])
	if absent, err := s.Absent(b.ctx(), b.conn, cfg, committed, ids); err != nil || !slices.Equal(absent, theirs) {
		t.Errorf("absent are %q, %v, want %q", absent, err, theirs)
	}
	const farAhead = 1 << 20
	if absent, err := s.Absent(b.ctx(), b.conn, cfg, committed+farAhead, ids); err != nil || len(absent) > 0 {
		t.Errorf("before the transaction is visible, absent are %q, %v", absent, err)
	}
	b.exec(`ALTER TABLE outbox ENABLE ROW LEVEL SECURITY`, `GRANT SELECT ON outbox TO PUBLIC`)
	if absent, err := s.Absent(b.ctx(), b.stranger().conn, cfg, committed, ids); err == nil {
		t.Errorf("behind row level security, absent are %q", absent)
	}
}
