package checkup

import (
	"slices"
	"strings"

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
	const risk = "whoever gets relay's password can change every database of the server"
	switch {
	case pg.Superuser:
		l.Add(finding.Fail, "role", finding.RoleSuperuser, pg.ownRoleFix(f.cfg), "%s is a superuser: %s", pg.Role, risk)
	case pg.SuperuserLeader != "":
		l.Add(finding.Fail, "role", finding.RoleSuperuser, "if "+pg.Role+" is relay's own role, "+useRoleFix(pg.Role)+", and restart it",
			"the leader has connected as the superuser %s: %s", pg.SuperuserLeader, risk)
	}
	if pg.MaxSlotWALKeepBytes == nil {
		unlimited := pg.unlimitedWAL()
		if pg.Provider == "" {
			unlimited.Level = finding.Fail
			unlimited.Fix += "\ndo the same on each standby"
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
	const aboutRepair = "automatic_repair"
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
	return append(l, f.judgeRetention()...)
}

// judgeRetention judges whether the leader deletes old rows, and whether relay's role may.
func (f checklistFacts) judgeRetention() (l finding.List) {
	const about = "row_retention"
	grants := ""
	if f.pg != nil {
		grants = f.pg.deleteGrants(f.cfg)
	}
	switch {
	case !f.leader.Retention:
		l.Add(finding.Warn, about, finding.RetentionOff, strings.TrimSpace(retentionFix+"\n"+grants),
			"the last leader lacked --retention, so the outbox grows for ever, "+
				"unless you have scheduled relay outbox prune, which doctor cannot see")
	case grants != "":
		l.Add(finding.Warn, about, finding.RetentionOff, "this lets relay delete the delivered rows that are older than --retention\n"+grants,
			"the last leader had --retention, but %s may not delete rows: if that is relay's role, the outbox grows for ever", f.pg.Role)
	default:
		l.OK(about, "the last leader had --retention")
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
		l.Add(finding.Fail, aboutClusterVersion, finding.NATSVersion, oldClusterFix(s), "%s", oldClusterText(s))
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
		"--yield-after, TLS in the relays' own URLs, and that a second relay stands by with the leader's flags",
		"the choices that this set-up may not need: ordered ids, partitions and a failover slot",
		"max_file_store on the NATS servers, and the limits of their other streams",
	}
	if f.pg != nil && f.pg.Standbys > 0 {
		parts = append(parts, "the settings of PostgreSQL's standbys")
	}
	if f.stream != nil && f.stream.Replicas > 1 {
		parts = append(parts, "the version of each NATS server but the stream's leader")
	}
	if f.leader == nil {
		parts = append(parts, "the leader's flags: no relay has led yet, or doctor could not read its record in relay_state")
	}
	return parts
}
