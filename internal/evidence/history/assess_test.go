package history

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/evidence/verdict"
)

// at returns a time so many seconds into the scenarios.
func at(seconds int64) int64 { return (1_000_000 + seconds) * 1_000_000 }

// failover is a standby that was started at 0, replayed the commits up to 100, and was promoted at 110. The slot is gone.
func failover(changes ...func(*Facts)) Facts {
	f := Facts{
		Now:    at(120),
		Server: Server{System: "7", Timeline: "00000002", Started: at(0), Replayed: at(100), Writable: at(110)},
		Slot:   Slot{Gone: true, Recorded: true, Began: at(-500), ServedSince: at(-500), Timeline: "00000001"},
	}
	for _, change := range changes {
		change(&f)
	}
	return f
}

// restore makes it a backup that was started at 110, on the same timeline.
func restore(f *Facts) {
	f.Server = Server{System: "7", Timeline: "00000001", Started: at(110), Writable: at(110)}
}

// orphans leaves three unknown events in the stream, committed from 101 to 103.
func orphans(f *Facts) {
	f.Orphans = Orphans{Events: 3, FirstCommit: at(101), LastCommit: at(103), LastKnown: at(100), SameCluster: true, Unpruned: true}
}

// holes lets a work queue consume five events after the last receipt.
func holes(f *Facts) {
	f.Holes = Holes{First: 11, Last: 15, Count: 5, End: at(103), LastReceipt: Receipt{10, at(99)}, Recording: true}
}

// goesOn lets the original deliver until 119.
func goesOn(f *Facts) {
	if f.Orphans.Events > 0 {
		f.Orphans.LastCommit = at(119)
	}
	f.Holes.End = at(119)
}

func withoutStatistics(f *Facts) { f.Server.Writable = 0 }

func later(f *Facts) { f.Now = at(1000) }

func TestFork(t *testing.T) {
	for name, c := range map[string]struct {
		Facts
		want verdict.Fork
	}{
		"a promotion":                   {failover(holes), verdict.Fork{At: at(100), Exact: true}},
		"that has left no hole":         {failover(), verdict.Fork{}},
		"two promotions":                {failover(holes, func(f *Facts) { f.Server.Timeline = "00000003" }), verdict.Fork{At: at(100)}},
		"a restart after the promotion": {failover(holes, func(f *Facts) { f.Server.Started, f.Server.Replayed = at(115), 0 }), verdict.Fork{At: at(115)}},
		"a relay has led since":         {failover(holes, func(f *Facts) { f.Slot.LedOn = "00000002" }), verdict.Fork{}},
		"the record has no timeline":    {failover(holes, func(f *Facts) { f.Slot.Timeline = "" }), verdict.Fork{}},
		"a restore":                     {failover(holes, restore), verdict.Fork{At: at(110), Exact: true}},
		"without a trusted ledger":      {failover(holes, restore, func(f *Facts) { f.Holes.Recording = false }), verdict.Fork{}},
		"without a record":              {failover(holes, restore, func(f *Facts) { f.Slot = Slot{Gone: true} }), verdict.Fork{}},
		"a delivery since the start":    {failover(holes, restore, func(f *Facts) { f.Holes.LastReceipt.Committed = at(111) }), verdict.Fork{}},
		"a new slot since the start":    {failover(holes, restore, func(f *Facts) { f.Slot.Began = at(111) }), verdict.Fork{}},
	} {
		if got := Assess(c.Facts).Fork; got != c.want {
			t.Errorf("%s: fork %+v, want %+v", name, got, c.want)
		}
	}
}

func TestRecentHoles(t *testing.T) {
	led := func(f *Facts) { f.Slot.LedOn = "00000002" }
	for name, c := range map[string]struct {
		Facts
		want bool
	}{
		"after the last receipt before a fork": {failover(holes), true},
		"among the receipts":                   {failover(holes, func(f *Facts) { f.Holes.First = 4 }), false},
		"without a fork":                       {failover(holes, led), false},
		"after the audit's horizon":            {failover(holes, led, func(f *Facts) { f.Holes.AfterHorizon = true }), true},
		"in a ledger that was erased":          {failover(holes, func(f *Facts) { f.Holes.Recording = false }), false},
	} {
		if got := c.RecentHoles(); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

func TestRolledBackEvents(t *testing.T) {
	shared := func(f *Facts) { f.Holes.Shared = true }
	for name, c := range map[string]struct {
		Facts
		most, named uint64
		restored    bool
		lag         time.Duration
	}{
		"a lossless failover":          {Facts: failover()},
		"a lagging standby":            {failover(orphans), 3, 3, false, 2 * time.Second},
		"two ids were issued again":    {failover(orphans, func(f *Facts) { f.Orphans.Reissued = 2 }), 5, 5, false, 2 * time.Second},
		"a restore":                    {failover(orphans, restore), 3, 3, true, 2 * time.Second},
		"no record shows a promotion":  {failover(orphans, func(f *Facts) { f.Slot = Slot{Gone: true} }), 3, 3, true, 2 * time.Second},
		"a work queue":                 {failover(holes), 5, 0, false, 3 * time.Second},
		"older rows took four":         {failover(holes, func(f *Facts) { f.Holes.BeforeFork = 4 }), 1, 0, false, 3 * time.Second},
		"an interrupted repair":        {failover(holes, func(f *Facts) { f.Repairing = true }), 5, 0, false, 0},
		"holes before the last ack":    {failover(holes, func(f *Facts) { f.Holes.LastReceipt.Sequence = 20 }), 0, 0, false, 3 * time.Second},
		"holes long before the fork":   {Facts: failover(holes, func(f *Facts) { f.Holes.End = at(10) })},
		"holes without a fork":         {Facts: failover(holes, func(f *Facts) { f.Slot.LedOn = "00000002" })},
		"holes of other publishers":    {Facts: failover(holes, shared)},
		"which leave a row in doubt":   {failover(holes, shared, func(f *Facts) { f.Holes.RowsInDoubt = true }), 5, 0, false, 3 * time.Second},
		"some are gone, and some stay": {failover(orphans, holes), 8, 3, false, 3 * time.Second},
	} {
		if h := Assess(c.Facts); h.RolledBack != c.most || h.Named != c.named || h.Restored != c.restored || h.Lag != c.lag {
			t.Errorf("%s: %+v", name, h)
		}
	}
}

func TestSecondPrimary(t *testing.T) {
	const no, yes, watchEvents, watchSequence = "no", "yes", "watch for events", "watch the sequence"
	withSlot := func(f *Facts) { f.Slot.Gone, f.Slot.Exists = false, true }
	active := func(f *Facts) { f.Slot.Exists, f.Slot.Active = true, true }
	for name, c := range map[string]struct {
		Facts
		want string
	}{
		"the former primary has stopped":    {failover(orphans), no},
		"it goes on":                        {failover(orphans, goesOn), yes},
		"the original of a restore goes on": {failover(orphans, goesOn, restore), yes},
		"its start shows that, too":         {failover(orphans, goesOn, restore, withoutStatistics), yes},
		"this server has delivered since":   {failover(orphans, goesOn, func(f *Facts) { f.Orphans.LastKnown = at(112) }), no},
		"retention explains the orphans":    {failover(orphans, goesOn, func(f *Facts) { f.Orphans.Unpruned = false }), no},
		"its own relay is running":          {failover(orphans, goesOn, withSlot, active), no},
		"its slot is idle":                  {failover(orphans, goesOn, withSlot), yes},
		"its slot is stale, and being read": {failover(orphans, goesOn, active), yes},

		"a standby's start tells nothing": {failover(orphans, withoutStatistics), watchEvents},
		"nor one without a record":        {failover(orphans, restore, withoutStatistics, func(f *Facts) { f.Slot = Slot{Gone: true} }), watchEvents},
		"nor one on Aurora": {
			failover(orphans, restore, withoutStatistics, func(f *Facts) { f.Server.Timeline, f.Slot.Timeline = "", "" }), watchEvents,
		},
		"the WAL writer's start comes first": {failover(orphans, restore, func(f *Facts) { f.Server.Started = at(102) }), no},
		"a dump in another cluster":          {failover(orphans, func(f *Facts) { f.Orphans.SameCluster = false }), watchEvents},
		"the orphans are old":                {failover(orphans, withoutStatistics, later), no},
		"its own slot may send the next":     {failover(orphans, withoutStatistics, withSlot), no},

		"a work queue has stopped":      {failover(holes), no},
		"it goes on being filled":       {failover(holes, goesOn), yes},
		"perhaps by a repair from here": {failover(holes, goesOn, func(f *Facts) { f.Repairing = true }), watchSequence},
		"the promotion has no time":     {failover(holes, withoutStatistics), watchSequence},
		"and the holes are old":         {failover(holes, withoutStatistics, later), no},
		"only the orphans are recent":   {failover(orphans, goesOn, holes), yes},

		"the original of a snapshot goes on": {failover(restore, func(f *Facts) { f.Delivered = at(119) }), yes},
		"it had stopped before":              {failover(restore, func(f *Facts) { f.Delivered = at(105) }), no},
	} {
		got := no
		switch h := Assess(c.Facts); {
		case h.SecondPrimary:
			got = yes
		case h.WatchEvents:
			got = watchEvents
		case h.WatchSequence:
			got = watchSequence
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

func TestMayBeSnapshot(t *testing.T) {
	then, since := time.UnixMicro(at(0)), time.UnixMicro(at(110))
	production, staging, idle := LeaderServer{"production", "1", then}, LeaderServer{"staging", "1", since}, Slot{Exists: true, Began: at(-500)}
	for name, c := range map[string]struct {
		Slot
		last, now LeaderServer
		want      bool
	}{
		"started under another address": {idle, production, staging, true},
		"restarted":                     {idle, production, LeaderServer{"production", "1", since}, false},
		"reached by an alias":           {idle, production, LeaderServer{"alias", "1", then}, false},
		"a promoted standby":            {idle, production, LeaderServer{"standby", "2", since}, false},
		"the first start on Aurora":     {idle, LeaderServer{}, LeaderServer{"production", "", since}, false},
		"the copy has no slot":          {Slot{Began: at(-500)}, production, staging, false},
		"a relay reads it already":      {Slot{Exists: true, Active: true, Began: at(-500)}, production, staging, false},
		"it has created its own":        {Slot{Exists: true, Began: at(115)}, production, staging, false},
	} {
		if got := (Facts{Server: Server{Started: at(110)}, Slot: c.Slot}).MayBeClone(c.last, c.now); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

func TestIsSecondPrimary(t *testing.T) {
	this, reading := Server{System: "1", Timeline: "2"}, Slot{Exists: true, Active: true}
	for name, c := range map[string]struct {
		own   Slot
		other Facts
		want  bool
	}{
		"another address of this server": {Slot{}, Facts{Server: this}, false},
		"likewise, with a leader":        {reading, Facts{Server: this, Slot: reading}, false},
		"the old primary":                {Slot{}, Facts{Server: Server{System: "1", Timeline: "1"}}, true},
		"another cluster":                {Slot{}, Facts{Server: Server{System: "7", Timeline: "2"}}, true},
		"a copy's original":              {Slot{}, Facts{Server: this, Slot: reading}, true},
	} {
		if got := (Facts{Server: this, Slot: c.own}).IsSecondPrimary(c.other); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
