package slot

import (
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

func TestGapAndContinuity(t *testing.T) {
	t.Parallel()
	hour := func(n int64) time.Time { return time.Unix(n*3600, 0) }
	cfg := Config{Slot: "s"}
	recreate := func(s *State) { s.Slot.UnusedSince = new(hour(0)) }
	for name, c := range map[string]struct {
		change func(*State, *Begin)
		broken string
		gap    bool
	}{
		"unchanged":           {func(*State, *Begin) {}, "", false},
		"stream not known":    {func(s *State, _ *Begin) { s.Stream, s.Newest = Stream{}, Sent{} }, "", false},
		"stream recreated":    {func(s *State, _ *Begin) { s.Stream.Created, s.OldestStored = hour(5), time.Time{} }, "stream was recreated", true},
		"stream refilled":     {func(s *State, _ *Begin) { s.Stream.Created, s.OldestStored = hour(5), hour(6) }, "stream was recreated", true},
		"creation time reset": {func(s *State, _ *Begin) { s.Stream.Created = hour(5) }, "", false},
		"another stream":      {func(s *State, _ *Begin) { s.Stream.Name = "B" }, "stream A", true},
		"young stream":        {func(s *State, b *Begin) { s.Stream.Created, b.Stream = hour(3), Stream{} }, "younger", false},
		"moved":               {func(s *State, _ *Begin) { s.SystemID = "2" }, "another cluster", true},
		"moved, old mark":     {func(s *State, b *Begin) { s.SystemID, b.Identity.System = "2", "" }, "another cluster", true},
		"recorded gap":        {func(_ *State, b *Begin) { b.Gap = true }, "another slot", true},
		"settled gap":         {func(_ *State, b *Begin) { b.Gap, b.Settled = true, true }, "", false},
		"slot recreated":      {func(s *State, _ *Begin) { recreate(s) }, "slot was recreated", true},
		"promoted":            {func(s *State, _ *Begin) { s.Timeline = "2"; recreate(s) }, "timeline", false},
		"slot recreated after a promotion": {func(s *State, b *Begin) {
			s.Timeline, s.At, s.Publication.Comment = "2", hour(3), Mark{Slots: map[string]Begin{"s": *b}}.String()
			led, _ := s.Recorded(cfg, "")
			*b = led.Slots["s"]
			recreate(s)
		}, "slot was recreated", true},
	} {
		s := State{
			SystemID: "1", Timeline: "1", Slot: &Slot{ConfirmedFlushLSN: new(pglogrepl.LSN(30))}, Publication: &Publication{},
			Stream: Stream{Name: "A", Created: hour(1)}, OldestStored: hour(4),
			Newest: Sent{outbox.Origin{Slot: "s", System: "1"}, outbox.Position{CommitLSN: 20}, hour(4)},
		}
		b := Begin{LSN: 10, Timeline: "1", At: hour(2), Stream: s.Stream, Identity: Identity{System: "1"}}
		c.change(&s, &b)
		s.Publication.Comment = Mark{Slots: map[string]Begin{"s": b}}.String()
		_, broken := s.Continuity(cfg)
		if gap := s.Gap(cfg); (gap != "") != c.gap || (broken == "") != (c.broken == "") || !strings.Contains(broken, c.broken) {
			t.Errorf("%s: gap %q, broken %q", name, gap, broken)
		}
	}
}

// forgetIdentity rewrites the comment as an earlier release has it.
func (b *slotDatabase) forgetIdentity() {
	m := b.inspect().Publication.Mark()
	begin := m.Slots[b.cfg.Slot]
	begin.Identity = Identity{}
	b.exec(commentSQL(b.cfg, Mark{Tables: m.Tables, Slots: map[string]Begin{b.cfg.Slot: begin}}.String()))
}

func TestRevertedChangeOfThePublicationIsNoticed(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, earlierRelease := range []bool{false, true} {
		b := newSlotDatabase(t)
		alter := `ALTER PUBLICATION ` + b.cfg.Publication
		readd := func() { b.exec(alter+` DROP TABLE outbox`, alter+` ADD TABLE outbox`) }
		for _, c := range []struct {
			name              string
			change            func()
			same, broken, gap bool
		}{
			{"rewrite", func() { b.exec(`VACUUM (FULL, FREEZE) outbox, pg_publication, pg_publication_rel`) }, true, false, false},
			{"options", func() { b.exec(alter+` SET (publish = '')`, alter+` SET (publish = 'insert')`) }, true, true, false},
			{"membership", readd, false, true, true},
			{"membership, then a write of an earlier release", func() { readd(); b.forgetIdentity() }, false, true, false},
			{"join", func() {
				b.exec(`CREATE TABLE second (LIKE outbox)`)
				b.cfg.Tables = append(b.cfg.Tables, outbox.Table{Schema: "public", Name: "second"})
				b.create()
				joining := creation{conn: b.conn, cfg: b.cfg}
				b.must(updateRecord(b.ctx(), b.conn, b.cfg, func(p *Publication, m *Mark) error { return joining.invalidate(b.ctx(), p, m) }))
			}, true, false, false},
		} {
			if b.create(); earlierRelease {
				b.forgetIdentity()
			}
			c.change()
			for range 2 { // writes do not hide it
				s := b.inspect()
				if same, broken := s.Continuity(b.cfg); same != c.same || (broken != "") != c.broken || (s.Gap(b.cfg) != "") != c.gap {
					t.Errorf("%s, earlier release = %t: same = %t, broken %q, gap %q", c.name, earlierRelease, same, broken, s.Gap(b.cfg))
				}
				b.must(Park(b.ctx(), b.conn, b.cfg, []string{"a"}))
				b.create()
			}
			b.repaired(b.inspect())
			if _, broken := b.inspect().Continuity(b.cfg); broken != "" {
				t.Errorf("%s, after a repair: %s", c.name, broken)
			}
			b.must(Drop(b.ctx(), b.conn, b.cfg, DropOptions{Publication: true, Force: true}))
		}
	}
}

func TestReaddedSchemaIsAGap(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	if b.inspect().ServerVersion < 150000 {
		t.Skip("schemas can be published since version 15")
	}
	name, schema := ` PUBLICATION `+b.cfg.Publication, ` TABLES IN SCHEMA public`
	b.exec(`CREATE` + name + ` FOR` + schema)
	b.create()
	b.wantGap("")
	b.exec(`ALTER`+name+` DROP`+schema, `ALTER`+name+` ADD`+schema)
	b.wantGap("a table was out of the publication, or filtered, for some time")
}
