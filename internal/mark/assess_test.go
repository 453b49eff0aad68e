package mark

import (
	"maps"
	"slices"
	"testing"
	"time"
)

func hour(n int64) time.Time { return time.Unix(n*3600, 0) }

// healthy has a stream since hour 1, a slot since hour 2, and an event of hour 4.
func healthy() Facts {
	id := func() Identity {
		return Identity{System: "1", Publication: 7, Options: 8, Members: map[string]uint32{"outbox": 9}}
	}
	return Facts{
		Begin:   &Begin{LSN: 10, Start: 10, At: hour(2), Timeline: "1", Identity: id(), Stream: "A", StreamCreated: hour(1)},
		Catalog: Catalog{Timeline: "1", Identity: id(), Slot: &Slot{Confirmed: 30}, HasPublication: true, ServedSince: hour(2)},
		Stream: Stream{
			Name: "A", Created: hour(1), Oldest: hour(4), Newest: Event{System: "1", FromSlot: true, CommitLSN: 20, Committed: hour(4)},
		},
	}
}

func recreateSlot(f *Facts) { f.Catalog.Slot.UnusedSince = new(hour(0)) }
func promote(f *Facts)      { f.Catalog.Timeline = "2" }

// signs has, for each rule, a change that makes it the one that decides.
func signs() map[Rule]func(*Facts) {
	return map[Rule]func(*Facts){
		OtherCluster:       func(f *Facts) { f.Catalog.Identity.System = "2" },
		SlotRecreated:      recreateSlot,
		OtherStream:        func(f *Facts) { f.Stream.Name = "B" },
		StreamRecreated:    func(f *Facts) { f.Stream.Created, f.Stream.Oldest = hour(3), time.Time{} },
		RecordedGap:        func(f *Facts) { f.Begin.Gap = true },
		TableRejoined:      func(f *Facts) { f.Catalog.Identity.Members["outbox"] = 99 },
		RowsWithheld:       func(f *Facts) { f.Catalog.Withholds = true },
		MembershipUnproven: func(f *Facts) { f.Begin.Unproven = true },
		PublicationAltered: func(f *Facts) { f.Catalog.Identity.Options = 99 },
		Promoted:           promote,
		YoungStream:        func(f *Facts) { f.Begin.Stream, f.Stream.Created = "", hour(3) },
		HiddenCopy:         func(f *Facts) { f.Catalog.HiddenCopy = true },
	}
}

func TestEachRule(t *testing.T) {
	t.Parallel()
	if a := Assess(healthy()); a != (Assessment{SameMembers: true, SameStream: true}) {
		t.Errorf("a healthy slot: %+v", a)
	}
	newGaps := []Rule{OtherCluster, SlotRecreated, OtherStream, StreamRecreated}
	gaps := append([]Rule{RecordedGap, TableRejoined}, newGaps...)
	otherMembers := []Rule{TableRejoined, RowsWithheld, MembershipUnproven}
	for name, change := range signs() {
		f := healthy()
		change(&f)
		a := Assess(f)
		if a.Broken.Rule != name || a.Broken.Text == "" {
			t.Errorf("%s: continuity is broken by %+v", name, a.Broken)
		}
		if (a.Gap == a.Broken) != slices.Contains(gaps, name) || (a.NewGap == a.Broken) != slices.Contains(newGaps, name) {
			t.Errorf("%s: gap %+v, new gap %+v", name, a.Gap, a.NewGap)
		}
		if a.SameMembers == slices.Contains(otherMembers, name) {
			t.Errorf("%s: same members = %t", name, a.SameMembers)
		}
	}
}

// One change can hide the sign of another, but never restores the continuity on which retention relies.
func TestNoChangesCancelOut(t *testing.T) {
	t.Parallel()
	changes := signs()
	names := slices.Sorted(maps.Keys(changes))
	for set := 1; set < 1<<len(names); set++ {
		f := healthy()
		var applied []Rule
		for i, name := range names {
			if set&(1<<i) != 0 {
				changes[name](&f)
				applied = append(applied, name)
			}
		}
		if Assess(f).Broken == (Cause{}) {
			t.Fatalf("continuity holds after %q", applied)
		}
	}
}

func TestWhatIsAGap(t *testing.T) {
	t.Parallel()
	led := func(f *Facts, since int64) { f.Begin.LedOn, f.Begin.LedSince = "2", hour(since) }
	pastPromotion := func(f *Facts) { recreateSlot(f); promote(f); f.Catalog.Recovered, f.Catalog.MayRecord = 29, true }
	pastSighting := func(f *Facts) {
		recreateSlot(f)
		f.Stream.Newest, f.Catalog.MayRecord, f.Begin.Seen = Event{}, true, Sighting{Timeline: "1", LSN: 10, At: hour(5)}
	}
	beforeService := func(f *Facts) { f.Stream.Newest.CommitLSN, f.Stream.Newest.Committed = 5, hour(1) }
	for name, c := range map[string]struct {
		change func(*Facts)
		want   Rule
	}{
		"the stream was not asked":           {func(f *Facts) { f.Stream = Stream{}; recreateSlot(f) }, ""},
		"NATS has reset the creation time":   {func(f *Facts) { f.Stream.Created = hour(5) }, ""},
		"a recreated stream has messages":    {func(f *Facts) { f.Stream.Created = hour(3) }, StreamRecreated},
		"a repair has closed the gap":        {func(f *Facts) { f.Begin.Gap, f.Begin.Settled = true, true }, ""},
		"a table has joined":                 {func(f *Facts) { f.Catalog.Identity.Members["second"] = 99 }, ""},
		"the publication was recreated":      {func(f *Facts) { f.Catalog.Identity.Publication = 99 }, TableRejoined},
		"the role cannot read the system":    {func(f *Facts) { f.Catalog.Identity.System = "" }, ""},
		"only an event names the cluster":    {func(f *Facts) { f.Begin.Identity.System, f.Catalog.Identity.System = "", "2" }, OtherCluster},
		"a crash has reset the statistics":   {func(f *Facts) { f.Catalog.Slot.UnusedSince = new(hour(5)) }, ""},
		"the event is not yet confirmed":     {func(f *Facts) { recreateSlot(f); f.Catalog.Slot.Confirmed = 20 }, ""},
		"a repair has sent the event":        {func(f *Facts) { recreateSlot(f); f.Stream.Newest.FromSlot = false }, ""},
		"a standby's copy of the slot":       {func(f *Facts) { recreateSlot(f); promote(f) }, ""},
		"a slot past the promotion":          {pastPromotion, SlotRecreated},
		"likewise, with an empty stream":     {func(f *Facts) { pastPromotion(f); f.Stream.Newest = Event{} }, SlotRecreated},
		"a copy that had caught up":          {func(f *Facts) { pastPromotion(f); f.Catalog.Recovered = 30 }, ""},
		"an earlier release has moved it":    {func(f *Facts) { pastPromotion(f); led(f, 5) }, ""},
		"a slot past its sighting":           {pastSighting, SlotRecreated},
		"the statistics lag":                 {func(f *Facts) { pastSighting(f); f.Catalog.StatisticsLag = true }, ""},
		"a slot at its sighting":             {func(f *Facts) { pastSighting(f); f.Begin.Seen.LSN = 30 }, ""},
		"an earlier release has replaced it": {func(f *Facts) { pastSighting(f); f.Begin.LSN = 30 }, ""},
		"a crash since the sighting":         {func(f *Facts) { pastSighting(f); f.Catalog.Slot.UnusedSince = new(hour(6)) }, ""},
		"a promotion since the sighting":     {func(f *Facts) { pastSighting(f); promote(f) }, ""},
		"a relay is moving it":               {func(f *Facts) { pastPromotion(f); f.Catalog.Slot.Active = true }, ""},
		"a relay may have moved it":          {func(f *Facts) { pastPromotion(f); f.Catalog.MayRecord = false }, ""},
		"an event of the old timeline":       {func(f *Facts) { recreateSlot(f); promote(f); led(f, 5) }, ""},
		"an event of the new timeline":       {func(f *Facts) { recreateSlot(f); promote(f); led(f, 3) }, SlotRecreated},
		"slot and mark were recreated":       {beforeService, SlotRecreated},
		"a repair has sent a backdated row":  {func(f *Facts) { beforeService(f); f.Stream.Newest.Repaired = hour(4) }, ""},
		"and then repaired":                  {func(f *Facts) { beforeService(f); f.Begin.Settled = true }, ""},
		"a recreated slot without a mark":    {func(f *Facts) { recreateSlot(f); f.Begin = nil }, SlotRecreated},
	} {
		f := healthy()
		c.change(&f)
		if got := Assess(f).Gap.Rule; got != c.want {
			t.Errorf("%s: the gap is %q, want %q", name, got, c.want)
		}
	}
}

func TestUnrecordedSlotHasNoContinuity(t *testing.T) {
	t.Parallel()
	f := healthy()
	f.Begin = nil
	if a := Assess(f); a.Broken.Rule != Unrecorded || a.SameMembers || a.Gap.Rule != "" {
		t.Errorf("%+v", a)
	}
}

func TestStale(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(*Facts)
		stale  bool
	}{
		"behind its successor": {func(*Facts) {}, true},
		"at its own start":     {func(f *Facts) { f.Catalog.Slot.Confirmed = 40 }, false},
		"of another cluster":   {func(f *Facts) { f.Catalog.Identity.System = "2" }, false},
		"another publication":  {func(f *Facts) { f.Catalog.Identity.Publication = 99 }, false},
		"no slot":              {func(f *Facts) { f.Catalog.Slot = nil }, false},
		"no mark":              {func(f *Facts) { f.Begin = nil }, false},
	} {
		f := healthy()
		f.Begin.Start = 40
		c.change(&f)
		if got := Assess(f).Stale; got != c.stale {
			t.Errorf("%s: stale = %t", name, got)
		}
	}
}
