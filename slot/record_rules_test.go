package slot

import (
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/outbox"
)

func hour(n int64) time.Time { return time.Unix(n*3600, 0) }

// healthyPast has a stream since hour 1, a slot since hour 2, and an event of hour 4.
func healthyPast() past {
	id := func() Identity {
		return Identity{System: "1", Publication: 7, Options: 8, Members: map[string]uint32{"outbox": 9}}
	}
	stream := Stream{Name: "A", Created: hour(1)}
	return past{
		slot: "s", recorded: true, servedSince: hour(2), identity: id(),
		begin: Begin{LSN: 10, Start: 10, At: hour(2), Timeline: "1", Identity: id(), Stream: stream},
		now: State{
			ServerVersion: 150000, Timeline: "1", Slot: &Slot{ConfirmedFlushLSN: lsnAt(30)}, Publication: &Publication{},
			Stream: stream, OldestStored: hour(4),
			Newest: Sent{Origin: outbox.Origin{Slot: "s", System: "1"}, Position: outbox.Position{CommitLSN: 20}, CommittedAt: hour(4)},
		},
	}
}

func lsnAt(n pglogrepl.LSN) *pglogrepl.LSN { return &n }

func recreateSlot(p *past) { p.now.Slot.UnusedSince = new(hour(0)) }
func promote(p *past)      { p.now.Timeline = "2" }
func eraseRecord(p *past)  { p.begin, p.recorded = Begin{}, false }

// ruleSigns has, for each rule, a change that makes it the one that decides.
func ruleSigns() map[ruleName]func(*past) {
	return map[ruleName]func(*past){
		otherCluster:       func(p *past) { p.identity.System = "2" },
		slotRecreated:      recreateSlot,
		otherStream:        func(p *past) { p.now.Stream.Name = "B" },
		streamRecreated:    func(p *past) { p.now.Stream.Created, p.now.OldestStored = hour(3), time.Time{} },
		recordedGap:        func(p *past) { p.begin.Gap = true },
		tableRejoined:      func(p *past) { p.identity.Members["outbox"] = 99 },
		rowsWithheld:       func(p *past) { p.withholds = true },
		membershipUnproven: func(p *past) { p.begin.Identity.Unproven = true },
		publicationAltered: func(p *past) { p.identity.Options = 99 },
		promoted:           promote,
		youngStream:        func(p *past) { p.begin.Stream.Name, p.now.Stream.Created = "", hour(3) },
		hiddenCopy:         func(p *past) { p.hiddenCopy = true },
	}
}

func TestEachRule(t *testing.T) {
	t.Parallel()
	if a := healthyPast().assess(); a != (assessment{sameMembers: true, sameStream: true}) || healthyPast().stale() {
		t.Errorf("a healthy slot: %+v", a)
	}
	newGaps := []ruleName{otherCluster, slotRecreated, otherStream, streamRecreated}
	gaps := append([]ruleName{recordedGap, tableRejoined}, newGaps...)
	otherMembers := []ruleName{tableRejoined, rowsWithheld, membershipUnproven}
	for name, change := range ruleSigns() {
		p := healthyPast()
		change(&p)
		a := p.assess()
		if a.broken.rule != name || a.broken.text == "" {
			t.Errorf("%s: continuity is broken by %+v", name, a.broken)
		}
		if (a.gap == a.broken) != slices.Contains(gaps, name) || (a.newGap == a.broken) != slices.Contains(newGaps, name) {
			t.Errorf("%s: gap %+v, new gap %+v", name, a.gap, a.newGap)
		}
		if a.sameMembers == slices.Contains(otherMembers, name) {
			t.Errorf("%s: same members = %t", name, a.sameMembers)
		}
	}
}

// One change can hide the sign of another, but never restores the continuity on which retention relies.
func TestNoChangesCancelOut(t *testing.T) {
	t.Parallel()
	changes := ruleSigns()
	names := slices.Sorted(maps.Keys(changes))
	for set := 1; set < 1<<len(names); set++ {
		p := healthyPast()
		var applied []ruleName
		for i, name := range names {
			if set&(1<<i) != 0 {
				changes[name](&p)
				applied = append(applied, name)
			}
		}
		if p.assess().broken == (cause{}) {
			t.Fatalf("continuity holds after %q", applied)
		}
	}
}

func TestWhatIsAGap(t *testing.T) {
	t.Parallel()
	led := func(p *past, since int64) { p.begin.Promotion.Timeline, p.begin.Promotion.At = "2", hour(since) }
	pastPromotion := func(p *past) { recreateSlot(p); promote(p); p.now.RecoveredLSN, p.mayRecord = lsnAt(29), true }
	pastSighting := func(p *past) {
		recreateSlot(p)
		p.now.Newest, p.mayRecord, p.begin.Seen = Sent{}, true, Sighting{Timeline: "1", LSN: 10, At: hour(5)}
	}
	beforeService := func(p *past) { p.now.Newest.Position.CommitLSN, p.now.Newest.CommittedAt = 5, hour(1) }
	for name, c := range map[string]struct {
		change func(*past)
		want   ruleName
	}{
		"the stream was not asked":           {func(p *past) { p.now.Stream, p.now.Newest = Stream{}, Sent{}; recreateSlot(p) }, ""},
		"NATS has reset the creation time":   {func(p *past) { p.now.Stream.Created = hour(5) }, ""},
		"a recreated stream has messages":    {func(p *past) { p.now.Stream.Created = hour(3) }, streamRecreated},
		"a repair has closed the gap":        {func(p *past) { p.begin.Gap, p.begin.Settled = true, true }, ""},
		"a table has joined":                 {func(p *past) { p.identity.Members["second"] = 99 }, ""},
		"the publication was recreated":      {func(p *past) { p.identity.Publication = 99 }, tableRejoined},
		"the role cannot read the system":    {func(p *past) { p.identity.System = "" }, ""},
		"only an event names the cluster":    {func(p *past) { p.begin.Identity.System, p.identity.System = "", "2" }, otherCluster},
		"a crash has reset the statistics":   {func(p *past) { p.now.Slot.UnusedSince = new(hour(5)) }, ""},
		"the event is not yet confirmed":     {func(p *past) { recreateSlot(p); p.now.Slot.ConfirmedFlushLSN = lsnAt(20) }, ""},
		"a repair has sent the event":        {func(p *past) { recreateSlot(p); p.now.Newest.Origin.Slot = "s_repair" }, ""},
		"a standby's copy of the slot":       {func(p *past) { recreateSlot(p); promote(p) }, ""},
		"a slot past the promotion":          {pastPromotion, slotRecreated},
		"likewise, with an empty stream":     {func(p *past) { pastPromotion(p); p.now.Newest = Sent{} }, slotRecreated},
		"a copy that had caught up":          {func(p *past) { pastPromotion(p); p.now.RecoveredLSN = lsnAt(30) }, ""},
		"an earlier release has moved it":    {func(p *past) { pastPromotion(p); led(p, 5) }, ""},
		"a slot past its sighting":           {pastSighting, slotRecreated},
		"the statistics lag":                 {func(p *past) { pastSighting(p); p.now.ServerVersion = 140000 }, ""},
		"a slot at its sighting":             {func(p *past) { pastSighting(p); p.begin.Seen.LSN = 30 }, ""},
		"an earlier release has replaced it": {func(p *past) { pastSighting(p); p.begin.LSN = 30 }, ""},
		"a crash since the sighting":         {func(p *past) { pastSighting(p); p.now.Slot.UnusedSince = new(hour(6)) }, ""},
		"a promotion since the sighting":     {func(p *past) { pastSighting(p); promote(p) }, ""},
		"a relay is moving it":               {func(p *past) { pastPromotion(p); p.now.Slot.Active = true }, ""},
		"a relay may have moved it":          {func(p *past) { pastPromotion(p); p.mayRecord = false }, ""},
		"an event of the old timeline":       {func(p *past) { recreateSlot(p); promote(p); led(p, 5) }, ""},
		"an event of the new timeline":       {func(p *past) { recreateSlot(p); promote(p); led(p, 3) }, slotRecreated},
		"slot and record were recreated":     {beforeService, slotRecreated},
		"a repair has sent a backdated row":  {func(p *past) { beforeService(p); p.now.RepairedAt = hour(4) }, ""},
		"and then repaired":                  {func(p *past) { beforeService(p); p.begin.Settled = true }, ""},
		"a recreated slot without a record":  {func(p *past) { recreateSlot(p); eraseRecord(p) }, slotRecreated},
	} {
		p := healthyPast()
		c.change(&p)
		if got := p.assess().gap.rule; got != c.want {
			t.Errorf("%s: the gap is %q, want %q", name, got, c.want)
		}
	}
}

func TestUnrecordedSlotHasNoContinuity(t *testing.T) {
	t.Parallel()
	p := healthyPast()
	eraseRecord(&p)
	if a := p.assess(); a.broken.rule != unrecorded || a.sameMembers || a.gap.rule != "" {
		t.Errorf("%+v", a)
	}
}

func TestStaleSlot(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(*past)
		stale  bool
	}{
		"behind its successor": {func(*past) {}, true},
		"at its own start":     {func(p *past) { p.now.Slot.ConfirmedFlushLSN = lsnAt(40) }, false},
		"of another cluster":   {func(p *past) { p.identity.System = "2" }, false},
		"another publication":  {func(p *past) { p.identity.Publication = 99 }, false},
		"no slot":              {func(p *past) { p.now.Slot = nil }, false},
		"no record":            {func(p *past) { eraseRecord(p) }, false},
	} {
		p := healthyPast()
		p.begin.Start = 40
		c.change(&p)
		if got := p.stale(); got != c.stale {
			t.Errorf("%s: stale = %t", name, got)
		}
	}
}

// Each scenario changes the facts of a healthy slot. A wrong gap stops the relay, and a missed one leaves events
// undelivered.
func TestGapScenarios(t *testing.T) {
	t.Parallel()
	// The slot is past its record and has decoded nothing, and the stream has no event that could explain or contradict
	// that.
	movedUnread := func(p *past) { recreateSlot(p); p.now.Newest, p.mayRecord = Sent{}, true }
	// The stream's newest event was committed before the slot's recorded begin.
	olderEvent := func(p *past) { p.now.Newest.Position.CommitLSN, p.now.Newest.CommittedAt = 5, hour(1) }
	for _, c := range []struct {
		story  string
		change func(*past)
		want   ruleName
	}{
		{
			"the record names this cluster, so an event that a copy in another cluster has sent is no sign of a move",
			func(p *past) { p.now.Newest.Origin.System = "2" }, "",
		},
		{
			"a new database without a record finds a stream that another cluster has filled",
			func(p *past) { eraseRecord(p); p.now.Newest.Origin.System = "2" }, "",
		},
		{
			"the record names no cluster, and the event of another cluster predates the slot",
			func(p *past) { p.begin.Identity.System, p.now.Newest.Origin.System = "", "2"; olderEvent(p) }, "",
		},
		{
			"neither the record nor an event names a cluster",
			func(p *past) { p.begin.Identity.System, p.now.Newest = "", Sent{} }, "",
		},
		{
			"a slot is unused, and the newest event is of another cluster, whose LSNs say nothing about this one",
			func(p *past) { recreateSlot(p); p.now.Newest.Origin.System = "2" }, "",
		},
		{
			"the slot is gone, which is a fault of its own and no sign of another slot",
			func(p *past) { p.now.Slot = nil }, "",
		},
		{
			"the publication is gone with its record, which is a fault of its own and no sign of another slot",
			func(p *past) { recreateSlot(p); eraseRecord(p); p.now.Publication = nil }, "",
		},
		{
			"a slot that has decoded transactions is past its last sighting, because a relay has confirmed them",
			func(p *past) {
				p.mayRecord, p.begin.Seen = true, Sighting{Timeline: "1", LSN: 10, At: hour(5)}
			}, "",
		},
		{
			"on Aurora, which shows no timeline, a failover has emptied the statistics of a slot that is past its sighting",
			func(p *past) {
				movedUnread(p)
				p.now.Timeline, p.begin.Timeline, p.begin.Seen = "", "", Sighting{LSN: 10, At: hour(5)}
			}, "",
		},
		{
			"a slot was created by hand after a crash recovery, and no relay has recorded it yet",
			func(p *past) { movedUnread(p); eraseRecord(p); p.now.RecoveredLSN = lsnAt(5) }, "",
		},
		{
			"an earlier release, which records no sighting, has moved the slot since a crash recovery on the same timeline",
			func(p *past) { movedUnread(p); p.now.RecoveredLSN = lsnAt(20) }, "",
		},
		{
			"the record has a slot but no table, so the event from before the slot's begin predates relay's service",
			func(p *past) { olderEvent(p); p.servedSince = time.Time{} }, slotRecreated,
		},
		{
			"relay has recreated the slot and recorded the gap, which already accounts for the older event",
			func(p *past) { olderEvent(p); p.begin.Gap = true }, recordedGap,
		},
	} {
		p := healthyPast()
		c.change(&p)
		if got := p.assess().gap.rule; got != c.want {
			t.Errorf("%s: the gap is %q, want %q", c.story, got, c.want)
		}
	}
}

// None of these scenarios has a gap. Continuity is broken if a loss would have left no sign.
func TestContinuityScenarios(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		story  string
		change func(*past)
		want   ruleName
	}{
		{
			"an inheritance child had rows before it was published",
			func(p *past) { p.lateChild = true }, rowsWithheld,
		},
		{
			"a table is published by no catalog row that the record could record, so it could leave and return unnoticed",
			func(p *past) { p.untracked = true }, membershipUnproven,
		},
		{
			"no relay has recorded the stream, but it is older than the slot, so it has had all of the slot's events",
			func(p *past) { p.begin.Stream.Name = "" }, "",
		},
		{
			"the stream was created after the slot, and the first relay has recorded it",
			func(p *past) { p.now.Stream.Created, p.begin.Stream.Created = hour(3), hour(3) }, "",
		},
	} {
		p := healthyPast()
		c.change(&p)
		if a := p.assess(); a.broken.rule != c.want || a.gap.rule != "" {
			t.Errorf("%s: continuity is broken by %q, want %q; the gap is %q", c.story, a.broken.rule, c.want, a.gap.rule)
		}
	}
}
