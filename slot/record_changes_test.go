package slot

import (
	"slices"
	"testing"
	"time"

	"github.com/relay/relay/outbox"
)

// servedState is a healthy slot with two tables, each with two inheritance children. It has served them since hour 2,
// and is inspected at hour 9.
type servedState struct {
	State
	cfg    Config
	record Mark
}

func newServedState() *servedState {
	s := &servedState{cfg: Config{Slot: "s", Publication: "p"}}
	s.State = State{
		At: hour(2), SystemID: "1", Timeline: "1", ServerVersion: 150000, Stream: Stream{Name: "A", Created: hour(1)},
		Slot:        &Slot{ConfirmedFlushLSN: lsnAt(10)},
		Publication: &Publication{Insert: true, MayComment: true, details: &catalog{OID: 7, Xmin: 8}},
	}
	publish := func(name string) (outbox.Table, uint32) {
		entries := &s.Publication.details.Entries
		table := outbox.Table{Schema: "public", Name: name}
		oid := uint32(100 + len(*entries))
		*entries = append(*entries, entry{Table: table, OID: oid})
		return table, oid
	}
	for _, name := range []string{"first", "last"} {
		t := Table{Kind: "r", Published: true, Member: true}
		t.Name, t.OID = publish(name)
		for _, suffix := range []string{"_1", "_2"} {
			child := Child{Published: true}
			child.Name, child.OID = publish(name + suffix)
			t.Children = append(t.Children, child)
		}
		s.Tables = append(s.Tables, t)
		s.cfg.Tables = append(s.cfg.Tables, t.Name)
	}
	s.record.init()
	begin := s.beginAt(10, false)
	begin.Start = 10
	s.setBegin(s.cfg, &s.record, begin)
	s.At = hour(9)
	s.Slot.ConfirmedFlushLSN = lsnAt(30)
	return s
}

// inspected returns the state with the present record.
func (s *servedState) inspected() State {
	s.Publication.Comment = s.record.String()
	return s.State
}

func (s *servedState) changeBegin(change func(*Begin)) {
	b := s.record.Slots["s"]
	change(&b)
	s.record.Slots["s"] = b
}

func (s *servedState) lastTable() *Table { return &s.Tables[1] }
func (s *servedState) lastChild() *Child { return &s.lastTable().Children[1] }

// addLateChild gives the last table a child that was published after its creation.
func (s *servedState) addLateChild() {
	s.lastTable().Children = append(s.lastTable().Children, Child{OID: 999, Published: true, Late: true})
}

// The slot's position proves nothing once the publication has withheld rows of any table, be it the very last child.
// The next write of a leader does not hide that.
func TestLastTableBreaksContinuity(t *testing.T) {
	t.Parallel()
	const lastTable, lastChild = 3, 5 // among the catalog's entries
	for name, change := range map[string]func(*servedState){
		"":                          func(*servedState) {},
		"the table is unpublished":  func(s *servedState) { s.lastTable().Published = false },
		"the table is filtered":     func(s *servedState) { s.lastTable().RowFilter = new("false") },
		"the table has returned":    func(s *servedState) { s.Publication.details.Entries[lastTable].OID++ },
		"the table has no entry":    func(s *servedState) { s.Publication.details.Entries[lastTable] = entry{} },
		"a child is unpublished":    func(s *servedState) { s.lastChild().Published = false },
		"a child is filtered":       func(s *servedState) { s.lastChild().Filtered = true },
		"a child has returned":      func(s *servedState) { s.Publication.details.Entries[lastChild].OID++ },
		"a child is published late": (*servedState).addLateChild,
		"no insert is published":    func(s *servedState) { s.Publication.Insert = false },
		"only another slot has compared a late child": func(s *servedState) {
			s.addLateChild()
			s.record.Serves["other"] = Relations{"public.last": {999}}
		},
	} {
		s := newServedState()
		change(s)
		for _, when := range []string{"before", "after"} {
			same, broken := s.inspected().Continuity(s.cfg)
			if healthy := name == ""; same != healthy || (broken == "") != healthy {
				t.Errorf("%q, %s a write: same members = %t, broken by %q", name, when, same, broken)
			}
			s.record, _ = s.inspected().Recorded(s.cfg, "")
		}
	}
}

func TestLastTableIsFound(t *testing.T) {
	t.Parallel()
	s := newServedState()
	last := s.lastTable()
	last.Partitions = []uint32{201, 202}
	for _, oid := range []uint32{202, s.lastChild().OID} {
		if parent := s.inspected().Parent(oid); parent != last.Name {
			t.Errorf("relation %d belongs to %q", oid, parent)
		}
	}

	s.record.Tables[last.Name.String()] = hour(5)
	if since := s.inspected().ServedSince(s.cfg); !since.Equal(hour(5)) || !s.record.firstServed().Equal(hour(2)) {
		t.Errorf("all tables are served since %s, and the first since %s", since, s.record.firstServed())
	}

	t.Log("a relay is not given the last table, which was renamed and follows a stranger in the publication")
	renamed := outbox.Source{Name: outbox.Table{Schema: "public", Name: "renamed"}, OID: last.OID, Fits: true}
	s.Others = []outbox.Source{{Name: outbox.Table{Schema: "public", Name: "a"}, OID: 1, Fits: true}, renamed}
	s.Tables = s.Tables[:1]
	s.cfg.Tables = s.cfg.Tables[:1]
	if lacking := s.inspected().lacking(s.cfg); !slices.Equal(lacking, []outbox.Source{renamed}) {
		t.Errorf("the relay lacks %v", lacking)
	}
}

// A leader's write must not erase the sign of a gap, unless it records that gap.
func TestLeaderKeepsTheSignOfAGap(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*servedState){
		"another stream":     func(s *servedState) { s.Stream.Name = "B" },
		"a recreated stream": func(s *servedState) { s.Stream.Created = hour(8) },
		"another cluster":    func(s *servedState) { s.SystemID = "2" },
		"a recorded gap":     func(s *servedState) { s.changeBegin(func(b *Begin) { b.Gap = true }) },
		"a slot that was recreated after a promotion": func(s *servedState) {
			s.Timeline = "2"
			s.RecoveredLSN = lsnAt(20)
			s.Slot.UnusedSince = new(hour(8))
		},
	} {
		for _, reason := range []string{"", "why"} {
			s := newServedState()
			change(s)
			s.record, _ = s.inspected().Recorded(s.cfg, reason)
			if s.inspected().Gap(s.cfg) == "" {
				t.Errorf("%s is no gap after a write with the reason %q: %s", name, reason, s.record)
			}
		}
	}

	s := newServedState()
	s.Publication.details.Xmin++
	s.record, _ = s.inspected().Recorded(s.cfg, "why")
	if begin := s.record.Slots["s"]; begin.Start != 10 || begin.LSN != 30 || begin.Identity.Options != 8 {
		t.Errorf("a gap must keep the slot's start and the publication's recorded options: %+v", begin)
	}
}

// After a repair the begin vouches only for the rows that the repair has compared and stored.
func TestBeginAfterARepair(t *testing.T) {
	t.Parallel()
	type claim struct {
		open, settled bool
		at            int64 // the hour
	}
	openGap := func(b *Begin) {
		b.Gap = true
		b.At = hour(4)
	}
	for name, c := range map[string]struct {
		filled    Filled
		before    func(*servedState)
		meanwhile func(*Begin)
		want      claim
	}{
		"everything is stored":      {want: claim{settled: true, at: 2}},
		"earlier rows are left":     {filled: Filled{Left: 1}, want: claim{at: 2}},
		"only recent rows are sent": {filled: Filled{Left: 1, Since: hour(6)}, want: claim{at: 6}},
		"events may be missing":     {filled: Filled{Incomplete: true}, want: claim{open: true, at: 9}},
		"the last table has joined later": {
			filled: Filled{Left: 1},
			before: func(s *servedState) { s.record.Tables["public.last"] = hour(3) },
			want:   claim{at: 3},
		},
		"without a gap, only recent rows are sent": {
			filled: Filled{Left: 1, Since: hour(6)},
			before: func(s *servedState) { s.changeBegin(func(b *Begin) { b.Gap = false }) },
			want:   claim{at: 6},
		},
		"the repair was not given the last table": {
			before: func(s *servedState) {
				s.Others = []outbox.Source{{Name: s.lastTable().Name}}
				s.Tables = s.Tables[:1]
				s.cfg.Tables = s.cfg.Tables[:1]
			},
			want: claim{open: true, at: 4},
		},
		"a later gap is recorded meanwhile": {
			meanwhile: func(b *Begin) { b.At = hour(10) },
			want:      claim{open: true, at: 10},
		},
		"a settled gap opens meanwhile": {
			before:    func(s *servedState) { s.changeBegin(func(b *Begin) { b.Settled = true }) },
			meanwhile: func(b *Begin) { b.Settled = false },
			want:      claim{open: true, at: 4},
		},
	} {
		s := newServedState()
		s.changeBegin(openGap)
		if c.before != nil {
			c.before(s)
		}
		compared := s.inspected()
		from := compared.repairedFrom(s.cfg, c.filled)
		next, err := compared.beginAfterRepair(t.Context(), nil, s.cfg, from, c.filled)
		change := compared.changeAfterRepair(s.cfg, c.filled, next)
		if c.meanwhile != nil {
			s.changeBegin(c.meanwhile)
		}
		change(&s.record)
		b := s.record.Slots["s"]
		if got := (claim{b.open(), b.Settled, b.At.Unix() / 3600}); err != nil || got != c.want {
			t.Errorf("%s: the begin claims %+v, want %+v: %v", name, got, c.want, err)
		}
	}
}

// A table that joins without rows settles nothing and closes no gap, and only such a table may return without one.
func TestBeginAfterAJoin(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		gap, settled, empty, returns bool
		wantGap, wantSettled         bool
	}{
		"empty":                    {settled: true, empty: true, wantSettled: true},
		"with rows":                {settled: true},
		"empty, beside older rows": {empty: true},
		"empty, during a gap":      {gap: true, empty: true, wantGap: true},
		"with rows, after a gap":   {gap: true, settled: true},
		"returns without rows":     {empty: true, returns: true},
		"returns with rows":        {returns: true, wantGap: true},
	} {
		s := newServedState()
		s.changeBegin(func(b *Begin) {
			b.Gap = c.gap
			b.Settled = c.settled
		})
		if c.returns {
			s.Publication.details.Entries[3].OID++
		}
		joining := creation{cfg: s.cfg, state: s.inspected()}
		outcome := joinOutcome{wasRecorded: true, added: s.cfg.Tables[1:], empty: c.empty}
		joining.recordJoin(&s.record, outcome)
		b := s.record.Slots["s"]
		gap := s.inspected().Gap(s.cfg)
		if (gap != "") != c.wantGap || b.Settled != c.wantSettled || !b.At.Equal(hour(9)) {
			t.Errorf("%s: gap %q, begin %+v", name, gap, b)
		}
	}
}

// The time without a slot starts no later than the first event that may be missing. Another slot's losses do not
// shorten it.
func TestOutageStartsBehindItsOwnLossesOnly(t *testing.T) {
	t.Parallel()
	for slot, want := range map[string]time.Time{"s": hour(4), "other": hour(2)} {
		s := newServedState()
		s.Slot = nil
		s.record.Tables["public.last"] = hour(3)
		s.record.lose(slot, []Interval{{From: hour(3), To: hour(4)}})
		o := s.inspected().Outage(s.cfg)
		if !o.From.Equal(want) || !o.To.Equal(hour(9)) || o.Continued != (slot == "s") {
			t.Errorf("after a loss of slot %q the outage is %+v", slot, o)
		}
	}
}
