package checkup

import (
	"fmt"
	"strings"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/slot"
)

// failover judges whether the slot survives a failover: by its copies on the other hosts of the database URL, or, if
// none of them has told anything about a copy, by the primary alone.
func (j *postgresJudge) failover() {
	selfHostedStandbys := j.Standbys > 0 && j.Provider == ""
	mayRunPatroni := j.Patroni || selfHostedStandbys
	if mayRunPatroni {
		j.Unknown("slot_manager", "not checked: Patroni drops the slot unless its configuration has it in ignore_slots or slots")
	}
	s := j.Slot
	unusable := s != nil && (s.Type != "logical" || s.Plugin != "pgoutput" || s.Database != j.Database)
	if unusable { // the slot has the right name, but relay cannot use it
		return
	}
	for _, h := range j.OtherHosts {
		j.host(h)
	}
	if s == nil || s.Lost() {
		return
	}
	if !j.Has("slot_failover") { // no other host has given a finding about a copy
		j.unseenStandbys()
	}
	if j.failoverSlot() {
		j.standbySlots()
	}
}

func (j *postgresJudge) failoverSlot() bool { return human.ValueOr(j.Slot.Failover, false) }

// host judges another host of the database URL. It warns if the host is writable too, or has kept the slot from its own
// time as the primary. On a standby it otherwise judges the copy of the slot.
func (j *postgresJudge) host(h servers.Host) {
	switch {
	case h.Err != nil:
		j.Unknown("slot_failover", "not checked on %s: %s", h.Address, slot.Explain(h.Err))
	case h.Writable:
		j.Add(finding.Warn, "hosts", finding.SecondPrimary, servers.RetireFix+"; if both are one server, list it once",
			"%s is writable too: relay delivers the events of only one host", h.Address)
	case j.stale(h.State):
		j.Add(finding.Warn, "slot_failover", finding.SlotLeftBehind,
			fmt.Sprintf("on %s:\nSELECT pg_drop_replication_slot(%s);", h.Address, quote.SQL(j.cfg.Slot)),
			"%s has a stale slot %q: it retains WAL there, and prevents a copy of the primary's", h.Address, j.cfg.Slot)
	case h.State.InRecovery && j.Slot != nil && !j.Slot.Lost():
		j.slotCopy(h.Address, h.State.Slot)
	}
}

// stale reports whether another host has kept the slot from its own time as the primary. A slot that is in use there,
// or that PostgreSQL synchronizes, is no such leftover.
func (j *postgresJudge) stale(other slot.State) bool {
	s := other.Slot
	if s == nil || s.Active || s.ConfirmedFlushLSN == nil || human.ValueOr(s.Synced, false) {
		return false
	}
	// Patroni or an extension can keep such a slot on a standby as a copy. But a failover slot has synchronized copies.
	canBeCopy := j.Slot != nil && other.InRecovery && !j.failoverSlot()
	return !canBeCopy || s.Lost() || other.Stale(j.cfg)
}

// slotCopy judges whether a standby has a copy of the slot that survives a promotion. s is the slot there, or nil.
func (j *postgresJudge) slotCopy(standby string, s *slot.Slot) {
	switch {
	case s == nil:
		j.uncopied("the standby " + standby + " has no copy of the slot")
	case s.Lost():
		j.noCopy("the copy of the slot on " + standby + " is invalidated")
	case s.Temporary:
		j.Add(finding.Warn, "slot_failover", finding.SlotFailover, "relay run  # the copy persists once the slot has advanced",
			"the copy of the slot on %s is still temporary: it would not survive a promotion", standby)
	case human.ValueOr(s.Synced, false):
		j.OK("slot_failover", "%s has a synchronized copy, %s behind its WAL", standby, human.SizeOr(s.UnconfirmedBytes))
	default:
		j.OK("slot_failover", "%s has a copy, %s behind its WAL; Patroni or an extension must advance it",
			standby, human.SizeOr(s.UnconfirmedBytes))
	}
}

// unseenStandbys judges whether the slot survives a failover when no standby was asked for its copy. It goes by what
// the primary shows: whether the slot is a failover slot, and whether there are standbys.
func (j *postgresJudge) unseenStandbys() {
	switch {
	case j.failoverSlot():
		j.Unknown("slot_failover", "a failover slot; its copies are not checked, since the database URL lists no standby")
	case j.Standbys == 0:
		j.OK("slot_failover", "no standby to fail over to")
	default:
		j.uncopied("PostgreSQL does not copy the slot to the standbys, and other copies are not checked, since the database URL lists none")
	}
}

// uncopied judges a slot of which no copy is known. The automatic repair needs none, but a failover slot was meant to
// have one.
func (j *postgresJudge) uncopied(evidence string) {
	if j.RepairsFailover && !j.failoverSlot() {
		j.OK("slot_failover", "relay runs with --on-slot-lost repair, which recreates the slot after a failover; %s", evidence)
		return
	}
	j.noCopy(evidence)
}

// noCopy warns that a failover can lose the slot, with the fix that suits the slot and the server's version.
func (j *postgresJudge) noCopy(evidence string) {
	fix := "under Patroni, add it to slots; or let relay run with --on-slot-lost repair"
	switch {
	case j.failoverSlot():
		fix = "set sync_replication_slots, hot_standby_feedback, primary_slot_name, and dbname in primary_conninfo on the standby"
	case j.ServerVersion >= 170000:
		fix = j.cfg.Command("relay slot create --failover") + "  # while no relay runs"
	}
	j.Add(finding.Warn, "slot_failover", finding.SlotFailover, fix, "a failover can lose the slot: %s", evidence)
}

// standbySlots judges synchronized_standby_slots, which makes delivery wait until the listed standbys have the WAL.
func (j *postgresJudge) standbySlots() {
	var names []string
	for _, s := range j.StandbySlots {
		names = append(names, s.Name)
	}
	switch blocking := j.JudgeStandbySlots(0); { // with LSN 0, only disconnected standbys count
	case names == nil:
		j.Add(finding.Warn, "standby_slots", finding.StandbySlotsUnset, j.Provider.Set("synchronized_standby_slots", "THE_STANDBYS_SLOT"),
			"synchronized_standby_slots is empty: after a failover the stream can hold events whose transaction is gone. "+
				"If it is set, delivery stops while a listed standby is down")
	case blocking != nil:
		j.List = append(j.List, blocking...)
	default:
		j.OK("standby_slots", "delivery waits for %s", strings.Join(names, ", "))
	}
}
