package slot

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

func TestServedTables(t *testing.T) {
	t.Parallel()
	const (
		early, late = `"2020-01-01T00:00:00Z"`, `"2021-01-01T00:00:00Z"`
		tables      = `relay: {"tables":{"public.a":` + early + `,"public.b":` + late + `},`
		oneSlot     = tables + `"slots":{"s":{"at":` + early + `}}`
		twoSlots    = tables + `"slots":{"s":{"at":` + early + `},"other":{"at":` + late + `}}`
	)
	for name, c := range map[string]struct {
		comment      string
		fits, served bool
	}{
		"earlier version":                  {oneSlot + `}`, true, true},
		"earlier version, another slot's":  {twoSlots + `}`, true, false},
		"joined by an earlier version":     {oneSlot + `,"serves":{"s":{"public.a":[1]}}}`, true, true},
		"another slot's":                   {twoSlots + `,"serves":{"other":{"public.b":[2]}}}`, true, false},
		"of both slots":                    {twoSlots + `,"serves":{"other":{"public.b":[2]},"s":{"public.b":[2]}}}`, true, true},
		"renamed":                          {twoSlots + `,"serves":{"s":{"public.old":[2]}}}`, true, true},
		"OID reassigned by a restore":      {twoSlots + `,"serves":{"s":{"public.old":[2]}}}`, false, false},
		"no comment, only outbox tables":   {"", true, true},
		"no comment, a user's publication": {"", false, false},
	} {
		b := outbox.Source{Name: outbox.Table{Schema: "public", Name: "b"}, OID: 2, Fits: c.fits}
		cfg := Config{Slot: "s", Publication: "p", Tables: []outbox.Table{{Schema: "public", Name: "a"}}}
		s := State{Slot: &Slot{}, Publication: &Publication{Insert: true, ViaRoot: true, Comment: c.comment}, Others: []outbox.Source{b}}
		_, atRow := s.Resolve(cfg, b)
		if atStart := s.JudgeServed(cfg).Err(); (atRow != nil) != c.served || (atStart != nil) != c.served {
			t.Errorf("%s: at the row: %v; at the start: %v", name, atRow, atStart)
		}
	}
}

func TestSnapshotSeesOnlyFinishedTransactions(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	writer := connect(t, b.cc)
	tx, err := writer.Begin(b.ctx())
	if err != nil {
		t.Fatal(err)
	}
	var xid uint32
	if err := tx.QueryRow(b.ctx(), `SELECT pg_current_xact_id()::xid`).Scan(&xid); err != nil {
		t.Fatal(err)
	}
	newest := b.inspect().Snapshot
	b.insert(1)
	overtaken := b.inspect().Snapshot
	if err := tx.Commit(b.ctx()); err != nil {
		t.Fatal(err)
	}
	if after := b.inspect().Snapshot; newest.Sees(xid) || overtaken.Sees(xid) || !after.Sees(xid) {
		t.Errorf("xid %d: snapshots %v and %v before its commit, %v after", xid, newest, overtaken, after)
	}
	if wrapped := (Snapshot{Xmax: 1<<32 + 5}); !wrapped.Sees(1<<32-1) || wrapped.Sees(5) {
		t.Error("wrong across a wraparound")
	}
}

// A role that does not own the publication leaves it to the owner to record the table for relays without it.
func TestOwnerRecordsJoiningTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, published := range []bool{false, true} {
		b := newSlotDatabase(t)
		b.create()
		cc := b.cc.Copy()
		cc.RuntimeParams["role"] = "pg_read_all_data"
		b.exec(`CREATE TABLE second (LIKE outbox)`)
		if published {
			b.exec(`ALTER PUBLICATION ` + b.cfg.Publication + ` ADD TABLE second`)
		}
		both := b.cfg
		both.Tables = []outbox.Table{b.cfg.Tables[0], {Schema: b.cfg.Tables[0].Schema, Name: "second"}}
		created, err := Create(b.ctx(), cc, both, CreateOptions{})
		if (err == nil) != published {
			t.Fatalf("published = %t: %v", published, err)
		}
		if published {
			b.exec(created.MarkSQL)
		} else {
			wantFix(t, err, true, "as the owner")
			_, err := Create(b.ctx(), b.cc, both, CreateOptions{})
			b.must(err)
		}
		if b.inspect().JudgeServed(b.cfg).Err() == nil {
			t.Errorf("published = %t: a relay without the table could lead", published)
		}
	}
}

func TestDropIsAdvisedOnlyUnderAFormerName(t *testing.T) {
	t.Parallel()
	const own, lacking = 1, 2
	s := State{Tables: []Table{{Name: outbox.Table{Schema: "public", Name: "events"}, OID: own}}}
	source := outbox.Source{Name: outbox.Table{Schema: "public", Name: "outbox"}, OID: lacking}
	for name, c := range map[string]struct {
		recorded []uint32
		lines    int
	}{
		"it took the name of the relay's table": {[]uint32{own, lacking}, 1},
		"it is the parent of the relay's table": {[]uint32{lacking, own}, 0},
		"it is unrelated":                       {[]uint32{lacking}, 0},
		"it is recorded without an OID":         {nil, 0},
	} {
		if got := s.adviseDrops(Relations{"public.outbox": c.recorded}, source); len(got) != c.lines {
			t.Errorf("%s: the advice is %q", name, got)
		}
	}
}
