package slot

import (
	"cmp"
	"time"
)

// past is all that the rules know: what the slot's record says, and what PostgreSQL and the stream show now.
type past struct {
	slot     string // its name
	begin    Begin  // zero unless recorded
	recorded bool
	// servedSince is since when the record says that relay serves the first of its tables; zero if it has none.
	servedSince time.Time

	now      State    // without the stream's facts, no rule about the stream applies
	identity Identity // the present one

	withholds bool // the publication withholds rows of a table that relay has served
	lateChild bool // an inheritance child was published after its creation, and no repair has compared it
	untracked bool // a table is published, but by no catalog row that an Identity could name
	// hiddenCopy means that another role can write a copy of the record that this role cannot read.
	hiddenCopy bool
	mayRecord  bool // this role can write the record
}

// assessment is what the rules conclude.
type assessment struct {
	// gap is why events may be only in the table until a repair.
	gap cause
	// newGap is the part of gap that a relay must record before it publishes, because publishing destroys its sign.
	newGap cause
	// broken is why the slot may have passed events without storing them. Every gap is such a cause, and so is a lack
	// of proof.
	broken cause

	sameMembers bool // the publication has had its tables ever since the slot's begin
	sameStream  bool // nothing tells the stream from the recorded one
}

// cause is a rule that applies, with a sentence for the operator. It is zero if no rule applies.
type cause struct {
	rule ruleName
	text string
}

type ruleName string

// The rules that find a gap.
const (
	otherCluster    ruleName = "other cluster"
	slotRecreated   ruleName = "slot recreated"
	otherStream     ruleName = "other stream"
	streamRecreated ruleName = "stream recreated"
	recordedGap     ruleName = "recorded gap"
	tableRejoined   ruleName = "table rejoined"
)

// The rules that break continuity without a gap. They raise no alarm, and only keep the slot's position from counting
// as proof of delivery.
const (
	unrecorded         ruleName = "unrecorded"
	rowsWithheld       ruleName = "rows withheld"
	membershipUnproven ruleName = "membership unproven"
	publicationAltered ruleName = "publication altered"
	promoted           ruleName = "promoted"
	youngStream        ruleName = "young stream"
	hiddenCopy         ruleName = "hidden copy"
)

type rule struct {
	name    ruleName
	applies bool
	text    string
}

func firstCause(rules []rule) cause {
	for _, r := range rules {
		if r.applies {
			return cause{r.name, r.text}
		}
	}
	return cause{}
}

// assess applies the rules to the slot's record and the present. It returns three causes, each of which includes the
// one before: newGap, which a relay has yet to record; gap, why events may be only in the table; and broken, why the
// slot's position is no proof of delivery. The first rule that applies gives the cause, and a zero cause means that
// none does.
func (p past) assess() (a assessment) {
	stream := firstCause(p.streamRules())
	a.sameStream = stream == cause{}
	a.newGap = cmp.Or(firstCause(p.slotRules()), stream)
	if !p.recorded {
		a.gap = a.newGap
		a.broken = cause{unrecorded, "nothing records where the slot begins"}
		return a
	}
	a.gap = cmp.Or(a.newGap, firstCause(p.lastingRules()))
	members := firstCause(p.memberRules())
	a.sameMembers = members == cause{}
	a.broken = cmp.Or(a.gap, members, firstCause(p.proofRules()))
	return a
}

// slotRules find a slot that is not the recorded one.
func (p past) slotRules() []rule {
	return []rule{
		// The database was dumped and restored, or upgraded. That carries the record along but no slot, so the record
		// names another system identifier. Nothing shows that the old slot had delivered everything by then.
		{otherCluster, p.moved(), "the database has moved to another cluster"},
		// An operator or a failover manager has dropped the slot and created it again. The new slot looks healthy, but
		// begins after whatever committed while there was none.
		{slotRecreated, p.recreated(), "the slot was recreated"},
	}
}

// streamRules find a stream that lacks what the recorded one had.
func (p past) streamRules() []rule {
	was := p.begin.Stream
	is := p.now.Stream
	if was.Name == "" || is.Name == "" {
		return nil
	}
	olderMessage := !p.now.OldestStored.IsZero() && p.now.OldestStored.Before(is.Created)
	return []rule{
		// The relay was pointed at another stream. The slot does not send again what it has confirmed, so this stream
		// lacks it.
		{otherStream, was.Name != is.Name, "earlier events went to stream " + was.Name},
		// The stream was deleted and created again, which its creation time shows. NATS 2.10 to 2.12 can also reset
		// that time for a stream that was edited between two restarts. A message from before that time proves that it
		// is the same stream.
		{streamRecreated, !was.Created.Equal(is.Created) && !olderMessage, "the stream was recreated"},
	}
}

// lastingRules find the gaps whose sign stays until a repair.
func (p past) lastingRules() []rule {
	b := p.begin
	return []rule{
		// A relay or the audit has found a gap earlier, or a new slot has followed another one. The original sign may
		// be gone, so the record keeps the gap open until a repair has compared the rows, or an operator has settled
		// it.
		{recordedGap, b.open(), cmp.Or(b.Reason, "another slot served the table before "+b.At.Format(time.RFC3339))},
		// A table has left the publication and returned, or its row filter was changed. Either leaves a catalog row
		// with a new OID. pgoutput decides by the catalog at the time of the insert, so it never sends the rows of that
		// time.
		{tableRejoined, p.rejoined(), "a table was out of the publication, or filtered, for some time"},
	}
}

// memberRules find a publication that may not always have had its tables.
func (p past) memberRules() []rule {
	return []rule{
		// The publication leaves out rows of a served table, or has done so. The slot confirms past such rows without
		// sending them, so its position says nothing about them.
		{rowsWithheld, p.rejoined() || p.withholds || p.lateChild, "the publication has withheld rows"},
		// An earlier release has recorded no catalog rows, or a table is published without one of its own. It could
		// have left and returned, and no OID would show that.
		{membershipUnproven, p.begin.Identity.Unproven || p.untracked, "the catalog does not prove that the tables were always published"},
	}
}

// proofRules find changes that are usually harmless, but after which a loss would leave no sign.
func (p past) proofRules() []rule {
	b := p.begin
	return []rule{
		// Somebody has run ALTER PUBLICATION, so its catalog row has a new xmin. The catalog keeps no earlier options,
		// and they may have left out INSERT for some time.
		{publicationAltered, b.Identity.Options != p.identity.Options, "the publication was altered"},
		// A standby was promoted. A failover manager may have recreated the slot there, and the statistics that would
		// show it do not survive a promotion.
		{promoted, b.Timeline != p.now.Timeline, "the timeline has changed"},
		// No relay has recorded a stream, and the present one was created after the slot. The slot's first events may
		// have gone to a predecessor of the same name.
		{youngStream, b.Stream.Name == "" && p.now.Stream.Created.After(b.At), "the stream is younger than the slot, and no relay has recorded it"},
		// The relay's role writes only the copy in relay_state, and this role reads only the comment. What it sees may
		// lack a gap or a parked event.
		{hiddenCopy, p.hiddenCopy, "this role cannot read the gaps and parked events that another records in relay_state"},
	}
}

// moved reports whether the slot began in another cluster. If the record names no cluster, the origin of the stream's
// newest event stands in, provided that it was committed after the slot's begin.
func (p past) moved() bool {
	was := p.begin.Identity.System
	is := p.identity.System
	if newest := p.now.Newest; was == "" && p.recorded && newest.CommittedAt.After(p.begin.At) {
		was = newest.Origin.System
	}
	return was != "" && is != "" && was != is
}

// rejoined reports whether a table has left the publication and returned since the slot's begin, or the publication
// itself was recreated. Either way, the catalog row has another OID than the recorded one.
func (p past) rejoined() bool {
	was := p.begin.Identity
	is := p.identity
	for table, oid := range is.Members {
		if recorded, has := was.Members[table]; has && recorded != oid {
			return true
		}
	}
	return was.Publication != is.Publication
}

// stale finds a slot that a former primary has kept.
//
// After a failover, relay has created a new slot and recorded its start. Then the old server becomes primary again, and
// still has the old slot, which stands before that start. No slot moves backwards, so it cannot be the recorded one.
// The LSNs of another cluster or publication say nothing about this slot.
func (p past) stale() bool {
	was := p.begin.Identity
	is := p.identity
	sameOrigin := cmp.Or(was.System, is.System) == is.System && was.Publication == is.Publication
	confirmed, ready := p.now.confirmed()
	return sameOrigin && ready && confirmed < p.begin.Start
}

// recreated needs indirect signs, since PostgreSQL does not tell a slot's age.
func (p past) recreated() bool { return p.sentByAnother() || p.pastKnownPosition() }

// pastKnownPosition reports whether the slot was recreated, judging by PostgreSQL's statistics alone. A new slot begins
// at the end of the WAL without having decoded a transaction. So the sign is a slot that has decoded none, and yet
// stands past a position which the recorded slot could only have passed by decoding.
func (p past) pastKnownPosition() bool {
	now := p.now
	begin := p.begin
	confirmed, ready := now.confirmed()
	// UnusedSince is set if the statistics count no decoded transaction, and is the time of their last reset.
	idle := ready && now.Slot.UnusedSince != nil && !now.Slot.Active
	// Without a timeline, as on Aurora, a failover that has emptied the statistics would look the same. In PostgreSQL
	// 14 they lag, so that a slot looks unused for a moment after a relay has read it.
	reliable := now.Timeline != "" && now.ServerVersion >= 150000
	switch {
	case !idle || !reliable || !p.recorded:
		return false
	case !p.mayRecord: // a relay with this role cannot record where the slot stands
		return false
	case begin.Seen.Timeline == now.Timeline:
		// Before a relay reads the slot, it records the slot's position as Seen. That write is a transaction, which the
		// slot must decode on its way. A crash since then would have emptied the statistics, and so hidden that.
		pastSeen := confirmed > max(begin.Seen.LSN, begin.LSN)
		statisticsCoverSeen := now.Slot.UnusedSince.Before(begin.Seen.At)
		return pastSeen && statisticsCoverSeen
	}
	// No position is recorded on this timeline. If the server was promoted and no relay has led since, a slot that it
	// has inherited as a standby cannot be past the end of its recovery.
	promotedSinceLed := begin.Timeline != now.Timeline && begin.Promotion.Timeline != now.Timeline
	return promotedSinceLed && now.RecoveredLSN != nil && confirmed > JSONLSN(*now.RecoveredLSN)
}

// sentByAnother reports whether the slot was recreated, judging by the stream's newest event.
//
// That event names a slot of this name and cluster as its sender. If the present slot cannot have sent it, a
// predecessor has. An event that a repair has sent beside the slot, or that is of another cluster or timeline, proves
// nothing.
func (p past) sentByAnother() bool {
	now := p.now
	event := p.now.Newest
	commit := JSONLSN(event.Position.CommitLSN)
	confirmed, ready := now.confirmed()
	switch {
	case now.Publication == nil || !ready:
		return false
	case event.Origin.Slot != p.slot || event.Origin.System != p.identity.System:
		return false
	case p.beforePromotion(event): // neither LSNs nor statistics carry over
		return false
	case commit < p.begin.LSN:
		// The event precedes the slot's recorded begin. If it also precedes the time since which the record says that
		// relay serves the tables, then the publication was recreated too, and the record with it. A begin with Gap or
		// Settled has already accounted for that. If a repair has stored the event, the time of the repair counts,
		// because CommittedAt may then be the row's created_at, which can be any time.
		beforeService := p.servedSince.IsZero() || cmp.Or(now.RepairedAt, event.CommittedAt).Before(p.servedSince)
		return beforeService && !p.begin.Gap && !p.begin.Settled
	}
	// The slot is past the event, although by its statistics it has sent nothing since before the event's commit. A
	// crash resets the statistics and advances UnusedSince, so an event from before a crash proves nothing.
	unused := now.Slot.UnusedSince != nil && event.CommittedAt.After(*now.Slot.UnusedSince)
	return unused && commit < confirmed
}

// beforePromotion reports whether an event may have been committed on an earlier timeline.
func (p past) beforePromotion(event Sent) bool {
	if !p.recorded || p.begin.Timeline == p.now.Timeline {
		return false
	}
	return p.begin.Promotion.Timeline != p.now.Timeline || event.CommittedAt.Before(p.begin.Promotion.At)
}
