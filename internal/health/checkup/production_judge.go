package checkup

import (
	"slices"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// checklistFacts is what doctor knows about the steps of docs/production.md. Its methods are pure.
type checklistFacts struct {
	cfg    slot.Config
	pg     *Postgres     // nil unless a primary has answered
	leader *setup.Leader // the options of the last leader; nil if none are stored
	stream *stream.State // nil if it could not be inspected
}

// judge returns the checks that the checklist adds to the ordinary ones, or makes stricter. TLS and the confirm delay
// are not among them, because the ordinary checks warn of both.
func (f checklistFacts) judge() (checks []DoctorCheck) {
	for _, found := range slices.Concat(f.judgePostgres(), f.judgeLeader()) {
		checks = append(checks, DoctorCheck{onPostgres, found})
	}
	for _, found := range f.judgeStream() {
		checks = append(checks, DoctorCheck{onNATS, found})
	}
	return checks
}

// judgePostgres judges the role, and the settings of the server.
func (f checklistFacts) judgePostgres() (l finding.List) {
	pg := f.pg
	if pg == nil {
		return nil
	}
	if pg.Superuser {
		l.Add(finding.Fail, "role", finding.RoleSuperuser, pg.ownRoleFix(f.cfg),
			"%s is a superuser: whoever gets relay's password can change every database of the server", pg.Role)
	}
	if pg.MaxSlotWALKeepBytes == nil {
		unlimited := pg.unlimitedWAL()
		if pg.Provider == "" {
			unlimited.Level = finding.Fail
		} else { // some providers do not offer the setting
			unlimited.Text += ". A scheduled statement can take the setting's place, which doctor cannot see"
		}
		l = append(l, unlimited)
	}
	if !pg.CommitTimestamps {
		l.Add(finding.Warn, aboutRepairOrder, finding.CommitTimestampsOff,
			pg.Provider.Set("track_commit_timestamp", "on")+"\ndo the same on each standby",
			"track_commit_timestamp is off, so a repair cannot send events in exact commit order. That is harmless if "+
				"the application numbers each aggregate's events in a column sequence, and needs no other order, which doctor cannot see")
	}
	return l
}

// judgeLeader judges the flags of relay run.
func (f checklistFacts) judgeLeader() (l finding.List) {
	const aboutRepair, aboutRetention = "automatic_repair", "row_retention"
	if f.leader == nil {
		return nil
	}
	if f.leader.RepairLostSlot {
		l.OK(aboutRepair, "the last leader had --on-slot-lost repair")
	} else {
		l.Add(finding.Fail, aboutRepair, finding.AutomaticRepairOff, automaticRepairFix,
			"the last leader lacked --on-slot-lost repair: if a failover or the limit on the WAL costs the slot, "+
				"delivery stops until somebody runs relay repair")
	}
	if f.leader.Retention {
		l.OK(aboutRetention, "the last leader had --retention")
	} else {
		l.Add(finding.Warn, aboutRetention, finding.RetentionOff, retentionFix,
			"the last leader lacked --retention, so the outbox grows for ever, "+
				"unless you have scheduled relay outbox prune, which doctor cannot see")
	}
	return l
}

// judgeStream judges the version of the stream's servers, and the stream's limits.
func (f checklistFacts) judgeStream() (l finding.List) {
	s := f.stream
	if s == nil {
		return nil
	}
	if replicatedOnOldServers(s) {
		l.Add(finding.Fail, aboutNATSVersion, finding.NATSVersion, oldClusterFix(s), "%s", oldClusterText(s))
	}
	if s.MaxBytes <= 0 {
		l.Add(finding.Fail, "limits", finding.StreamSizeUnlimited, streamSizeFix(s),
			"stream %s has no max_bytes: it can use up its servers' storage, and no alert warns before they refuse events", s.Name)
	}
	if s.MaxAge <= 0 {
		l.Add(finding.Fail, "max_age", finding.StreamAgeUnlimited, streamAgeFix(s),
			"stream %s has no max_age: it grows until it is full, and consumers cannot prune their inboxes", s.Name)
	}
	return l
}

// notChecked names the parts of the checklist about which doctor has no evidence.
func (f checklistFacts) notChecked() []string {
	parts := []string{
		"the alerts",
		"the consumers: their NATS permissions, their tables and the age of their ids",
		"--yield-after, and that a second relay stands by with the leader's flags",
		"max_file_store on the NATS servers, and the limits of their other streams",
	}
	if f.leader == nil {
		parts = append(parts, "the leader's flags: no relay has led yet, or doctor could not read its record in relay_state")
	}
	return parts
}
