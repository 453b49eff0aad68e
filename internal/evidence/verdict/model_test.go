package verdict

import (
	"slices"
	"testing"
)

// world is what has really happened to one event id: in the table, the slot, the stream and the ledger.
type world struct {
	database
	backup  *database
	clock   int64
	inserts int
	stream  []message // by sequence, from 1
	reached []event   // the events that a consumer could get, now or earlier
	// restored means that the database was restored, and era is the stream's last sequence at that time.
	restored bool
	era      uint64
	fork     int64 // the time of the restore, until a slot delivers again
}

const tick = 10 * commitSkew

// database is what a restore takes back.
type database struct {
	rows      []modelRow
	backlog   []event
	ledger    []Evidence
	accounted []uint64
}

type event struct {
	created int64 // tells the events apart; the commit is a microsecond later
	content uint32
}

type modelRow struct {
	event
	now      uint32 // its content after updates
	written  int64  // the commit of its last version
	accepted bool
}

type message struct {
	event
	gone, purged bool
}

func (d database) clone() database {
	return database{slices.Clone(d.rows), slices.Clone(d.backlog), slices.Clone(d.ledger), slices.Clone(d.accounted)}
}

func (w world) clone() world {
	w.database, w.stream, w.reached = w.database.clone(), slices.Clone(w.stream), slices.Clone(w.reached)
	return w
}

func contentOf(payload uint32) Content { return Content{Payload: payload, Subject: 1} }

func (w *world) insert(content uint32) bool {
	w.clock += tick
	w.inserts++
	e := event{w.clock, content}
	w.rows, w.backlog = append(w.rows, modelRow{event: e, now: content, written: e.created + 1}), append(w.backlog, e)
	return len(w.rows) <= 2
}

// deliver publishes the oldest pending event, within the duplicate window of the last message or after it.
func (w *world) deliver(withinWindow, recorded bool) bool {
	if len(w.backlog) == 0 || withinWindow && len(w.stream) == 0 {
		return false
	}
	e := w.backlog[0]
	w.backlog, w.fork = w.backlog[1:], 0
	receipt := Evidence{Source: Receipt, Committed: e.created + 1, Content: contentOf(e.content), Stamp: uint32(e.created)}
	if !withinWindow {
		w.stream, w.reached = append(w.stream, message{event: e}), append(w.reached, e)
	}
	receipt.Sequence = uint64(len(w.stream))
	switch first := w.stream[len(w.stream)-1]; {
	case !first.gone && first.content != e.content:
		return false // the publisher halts
	case withinWindow && first.gone && receipt.Sequence <= w.era:
		receipt.Source, receipt.Says = Note, Reused
	case withinWindow && first.gone && !slices.Contains(w.accounted, receipt.Sequence):
		return false // a documented limit: nothing is left of the first event
	}
	if recorded {
		w.ledger, w.accounted = append(w.ledger, receipt), append(w.accounted, receipt.Sequence)
	}
	return true
}

func (w *world) remove(purged bool) bool {
	i := slices.IndexFunc(w.stream, func(m message) bool { return !m.gone })
	if i >= 0 {
		w.stream[i].gone, w.stream[i].purged = true, purged
	}
	// A purge that takes a message before any receipt is written cannot be told from its expiry.
	return i >= 0 && (!purged || slices.Contains(w.accounted, uint64(i+1)))
}

func (w *world) restore() bool {
	if w.backup == nil || w.restored {
		return false
	}
	w.database, w.restored, w.era = w.backup.clone(), true, uint64(len(w.stream))
	w.backlog, w.fork = nil, w.clock+2 // the slot is gone
	return true
}

func (w *world) accept() bool {
	if len(w.rows) == 0 || w.rows[0].accepted || len(w.backlog) > 0 {
		return false
	}
	w.rows[0].accepted = true
	w.ledger = append(w.ledger, Evidence{Source: Note, Says: Accepted, Committed: w.rows[0].created})
	return true
}

type step struct {
	name string
	do   func(*world) (possible bool)
}

func steps() []step {
	return []step{
		{"insert A", func(w *world) bool { return w.insert(1) }},
		{"insert B", func(w *world) bool { return w.insert(2) }},
		{"deliver", func(w *world) bool { return w.deliver(false, true) }},
		{"deliver, lose the receipt", func(w *world) bool { return w.deliver(false, false) }},
		{"deliver within the duplicate window", func(w *world) bool { return w.deliver(true, true) }},
		{"advance the slot", func(w *world) bool {
			pending := len(w.backlog) > 0
			w.backlog = nil
			return pending
		}},
		{"expire", func(w *world) bool { return w.remove(false) }},
		{"purge", func(w *world) bool { return w.remove(true) }},
		{"update", func(w *world) bool {
			if len(w.rows) == 0 || w.rows[0].now == 3 {
				return false
			}
			w.clock += tick
			w.rows[0].now, w.rows[0].written = 3, w.clock
			return true
		}},
		{"delete", func(w *world) bool {
			had := len(w.rows) > 0
			w.rows = w.rows[min(1, len(w.rows)):]
			return had
		}},
		{"accept", (*world).accept},
		{"back up", func(w *world) bool {
			first := w.backup == nil
			w.backup = new(w.database.clone())
			return first
		}},
		{"restore", (*world).restore},
	}
}

// observe returns what a comparison would read.
func (w *world) observe() (all []Evidence, past Past) {
	past = Past{Forgetful: true, Disturbed: w.restored, SlotGone: w.fork != 0, Fork: Fork{At: w.fork}, Slot: SlotRule{Now: w.clock + 1}}
	for i, e := range w.ledger {
		if e.Current = true; e.Source == Receipt {
			m := w.stream[e.Sequence-1]
			e.Says = Whereabouts{Unread: !m.gone, Lost: m.purged, Explained: true}.Fate()
			e.Repeated = slices.ContainsFunc(w.ledger[i+1:], func(later Evidence) bool {
				return later.Source == Receipt && later.Sequence == e.Sequence
			})
		}
		all = append(all, e)
	}
	for i, m := range w.stream {
		sequence := uint64(i + 1)
		if !m.gone {
			doubted := Transaction{Expected: true}.Doubtful()
			all = append(all, Evidence{Source: Message, Says: Stored, Current: true, Sequence: sequence, Committed: m.created + 1, Doubted: doubted})
		} else if !slices.ContainsFunc(w.ledger, func(e Evidence) bool { return e.Source == Receipt && e.Sequence == sequence }) {
			past.Hole = sequence
		}
	}
	for _, e := range w.backlog {
		all = append(all, Evidence{Source: Backlog, Says: Pending, Committed: e.created + 1})
	}
	Prepare(all, len(w.rows) > 1)
	return all, past
}

func (w *world) judge(r modelRow, uuid bool) Verdict {
	all, past := w.observe()
	row := Row{Created: r.created, Committed: r.written, Stamp: uint32(r.created), UUID: uuid, Shared: len(w.rows) > 1, Table: Table{Baseline: true}}
	if v, decided := Judge(&row, all, &past); decided {
		return v
	}
	for i := range all {
		e, test := &all[i], TestFor(&row, all, &past, i)
		if test == ByID {
			continue
		}
		if e.Match = MatchChecksums(all, i, contentOf(r.now), test); e.Match == Incomparable && !w.stream[e.Sequence-1].gone {
			e.Match = map[bool]Match{true: Same, false: Different}[w.stream[e.Sequence-1].content == r.now]
		}
	}
	v, _ := Judge(&row, all, &past)
	return v
}

// violation compares a verdict with what has really happened. An event with the same id and content is the same event.
func (w *world) violation(r modelRow, v Verdict) string {
	delivered := slices.ContainsFunc(w.stream, func(m message) bool { return m.content == r.content && !m.purged })
	itself := slices.ContainsFunc(w.stream, func(m message) bool { return m.event == r.event && !m.purged })
	purged := slices.ContainsFunc(w.stream, func(m message) bool { return m.purged })
	recorded := slices.ContainsFunc(w.ledger, func(e Evidence) bool { return e.Source == Receipt && e.Stamp == uint32(r.created) })
	onlyEvent := w.inserts == 1
	switch {
	case v.Kind.Settled() && !delivered && !r.accepted:
		return "its row may go, but its event was neither stored nor abandoned"
	case v.Kind == Missing && slices.Contains(w.reached, r.event) && !purged:
		return "a repair would store it a second time"
	case v.Kind == Removed && !purged:
		return "nothing was purged"
	case itself && recorded && onlyEvent && !v.Kind.Settled():
		return "it has its own receipt, whether it was updated or not"
	}
	return ""
}

func TestEveryShortHistory(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes a second, and test/operands runs the short tests once for each operand")
	}
	t.Parallel()
	const depth = 6
	all, decided, histories := steps(), map[string]int{}, 0
	var explore func(w world, history []string)
	explore = func(w world, history []string) {
		histories++
		for _, r := range w.rows {
			for _, uuid := range []bool{false, true} {
				v := w.judge(r, uuid)
				if decided[v.Rule.Name()]++; w.violation(r, v) != "" {
					t.Fatalf("after %q, row %+v (UUID: %t) is decided by %s: %s", history, r, uuid, v.Rule.Name(), w.violation(r, v))
				}
			}
		}
		for _, s := range all[:len(all)*min(1, depth-len(history))] {
			if next := w.clone(); s.do(&next) {
				explore(next, append(history, s.name))
			}
		}
	}
	explore(world{}, nil)
	t.Log(histories, "histories:", decided)
	for _, name := range []string{
		"own_message", "abandoned", "expired_receipt", "rival_message", "in_backlog", "rival_noted", "removed_receipt",
		"ambiguous_id", "removed_before_hole", "doubt_noted", "no_hole", "after_fork", "hole",
	} {
		if decided[name] == 0 {
			t.Errorf("no history reaches rule %s", name)
		}
	}
}

// Without a receipt or a message, only the slot rule settles a row. Each of its conditions is necessary.
func TestSlotRuleNeedsEveryCondition(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(*Row, *Past)
		want   string
	}{
		"all hold":              {func(*Row, *Past) {}, "slot_rule"},
		"continuity is broken":  {func(_ *Row, p *Past) { p.Slot.Continuous = false }, "hole"},
		"the slot is gone":      {func(_ *Row, p *Past) { p.SlotGone = true }, "hole"},
		"receipts were written": {func(_ *Row, p *Past) { p.Unrecorded = false }, "hole"},
		"nothing has expired":   {func(_ *Row, p *Past) { p.Slot.ExpiredUntil = 0 }, "hole"},
		"too young to expire":   {func(r *Row, _ *Past) { r.Created = 60 }, "hole"},
		"not published":         {func(r *Row, _ *Past) { r.Table.Published = false }, "hole"},
		"of unknown age":        {func(r *Row, _ *Past) { r.Age = Age{} }, "hole"},
		"no message is gone":    {func(_ *Row, p *Past) { p.Hole = 0 }, "no_hole"},
		"parked":                {func(r *Row, _ *Past) { r.Parked = true }, "parked"},
		"parked for its id":     {func(r *Row, _ *Past) { r.Parked, r.ParkedAsReused = true, true }, "parked_as_reused"},
		"unconfirmed":           {func(r *Row, _ *Past) { r.Unconfirmed = true }, "unconfirmed"},
		"entries have expired":  {func(r *Row, _ *Past) { r.Forgotten = true }, "entries_expired"},
		"backdated":             {func(r *Row, _ *Past) { r.Created = 5 }, "no_baseline"},
		"before the slot":       {func(r *Row, _ *Past) { r.Created, r.Age = 5, Age{BeforeJoin: true} }, "older_than_slot"},
		"after the holes":       {func(r *Row, _ *Past) { r.Created, r.Age.AfterHoles = 90, true }, "after_holes"},
	} {
		row := Row{Created: 20, Table: Table{Served: 10, Published: true}, Age: Age{AfterJoin: true}}
		past := Past{Hole: 1, Forgetful: true, Unrecorded: true, Slot: SlotRule{
			Inherited: true, SameMembers: true, Continuous: true, HolesEnd: 80, ExpiredUntil: 50, Now: 100,
		}}
		c.change(&row, &past)
		if v, _ := Judge(&row, nil, &past); v.Rule.Name() != c.want {
			t.Errorf("%s: %s, want %s", name, v.Rule.Name(), c.want)
		}
	}
}

// A row from before relay's service stays, unless the operator has given such rows up and nobody has tried to send it since.
func TestBaselineIsReleasedOnlyByTheOperator(t *testing.T) {
	t.Parallel()
	listed := Evidence{Source: Note, Says: Earlier}
	for name, c := range map[string]struct {
		evidence []Evidence
		row      Row
		slot     SlotRule
		want     string
	}{
		"declared":                     {[]Evidence{listed}, Row{}, SlotRule{Declared: true}, "released_baseline"},
		"not declared":                 {[]Evidence{listed}, Row{}, SlotRule{}, "in_baseline"},
		"relay has found no such rows": {[]Evidence{listed}, Row{}, SlotRule{Released: true}, "in_baseline"},
		"not listed":                   {nil, Row{}, SlotRule{Declared: true}, "no_hole"},
		"parked since":                 {[]Evidence{listed}, Row{Parked: true}, SlotRule{Declared: true}, "parked"},
		"in doubt since":               {[]Evidence{listed, {Source: Note, Says: Unknown}}, Row{}, SlotRule{Declared: true}, "doubt_noted"},
	} {
		c.row.Table.Baseline = true
		Prepare(c.evidence, false)
		v, _ := Judge(&c.row, c.evidence, &Past{Slot: c.slot})
		if v.Rule.Name() != c.want || v.Kind.Settled() != (c.want == "released_baseline") {
			t.Errorf("%s: %s, want %s", name, v.Rule.Name(), c.want)
		}
	}
}

// A repair is killed before its receipt, the message expires, and a comparison closes that hole with a note.
func TestRemovedEventStaysUnknownAfterItsHoleIsClosed(t *testing.T) {
	t.Parallel()
	for noteAt, want := range map[int64]string{1: "removed_receipt", 3: "removed_before_hole"} {
		all := []Evidence{
			{Source: Receipt, Says: Removed, Current: true, Sequence: 4, Chunk: 2},
			{Source: Note, Says: Unknown, Chunk: noteAt},
		}
		Prepare(all, false)
		if v, _ := Judge(&Row{UUID: true, Table: Table{Baseline: true}}, all, &Past{}); v.Rule.Name() != want {
			t.Errorf("with the note in chunk %d: %s, want %s", noteAt, v.Rule.Name(), want)
		}
	}
}

// A row is after the fork only if every clock that is known says so.
func TestAfterForkNeedsEveryClock(t *testing.T) {
	t.Parallel()
	const before, fork, after, now = 1 * tick, 2 * tick, 3 * tick, 4 * tick
	for name, c := range map[string]struct {
		row      Row
		holesEnd int64
		want     bool
	}{
		"both times":             {Row{Created: after, Committed: after}, 0, true},
		"created_at alone":       {Row{Created: after}, 0, true},
		"no such column":         {Row{Committed: after, Table: Table{Undated: true}}, 0, true},
		"no time":                {Row{Table: Table{Undated: true}}, 0, false},
		"updated since":          {Row{Created: before, Committed: after}, 0, false},
		"a clock that is ahead":  {Row{Created: after, Committed: before}, 0, false},
		"in the future":          {Row{Created: now + 1}, 0, false},
		"in any time zone":       {Row{Created: after, Table: Table{Zoneless: true}}, 0, false},
		"and with a commit time": {Row{Created: before, Committed: after, Table: Table{Zoneless: true}}, 0, true},
		"a concurrent commit":    {Row{Created: fork + 1, Committed: fork + 1}, 0, false},
		"a repair may have sent": {Row{Created: after, Committed: after}, now, false},
	} {
		c.row.Table.Baseline = true
		past := Past{Hole: 1, Forgetful: true, SlotGone: true, Fork: Fork{At: fork}, Slot: SlotRule{HolesEnd: c.holesEnd, Now: now}}
		if v, _ := Judge(&c.row, nil, &past); v.Rule.AfterFork() != c.want || v.Rule.AtHole() == c.want {
			t.Errorf("%s: %s", name, v.Rule.Name())
		}
	}
}

func TestRulesHaveDistinctNames(t *testing.T) {
	t.Parallel()
	names := map[string]bool{}
	for r := range Changed + 1 {
		if names[r.Name()] || r.Reason() == "" {
			t.Errorf("rule %d: %s", r, r.Name())
		}
		names[r.Name()] = true
	}
}
