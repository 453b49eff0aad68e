package checkup

import (
	"slices"

	"github.com/relay/relay/finding"
)

// applyChecklist turns an ordinary report into that of doctor --production.
func (r *DoctorReport) applyChecklist(facts checklistFacts) {
	r.production = true
	r.NotChecked = facts.notChecked()
	for _, check := range facts.judge() {
		r.supersede(check)
	}
	// The ordinary report warns of plain text already, but does not say when that is acceptable.
	for i, check := range r.Checks {
		if check.Code == finding.NotEncrypted {
			r.Checks[i].Text += ", unless a tunnel or a service mesh encrypts them, which doctor cannot see"
		}
	}
}

// supersede puts a check of the checklist in the place of the ordinary ones on its topic that have passed, or that name
// the same fault. Without such a check, it follows the other checks of its server.
func (r *DoctorReport) supersede(strict DoctorCheck) {
	outdated := func(c DoctorCheck) bool {
		sameTopic := c.Server == strict.Server && c.About == strict.About
		return sameTopic && (c.Level == finding.OK || c.Code == strict.Code)
	}
	at := slices.IndexFunc(r.Checks, outdated)
	if at < 0 {
		at = r.endOf(strict.Server)
	}
	r.Checks = slices.DeleteFunc(r.Checks, outdated)
	r.insert(at, strict)
}

// endOf returns the index after the last check of a server.
func (r *DoctorReport) endOf(server string) (end int) {
	for i, check := range r.Checks {
		if check.Server == server {
			end = i + 1
		}
	}
	return end
}

// lacks reports whether a check of the checklist names a fault that the report does not have, or has at a lower level.
func (r *DoctorReport) lacks(strict DoctorCheck) bool {
	saysAsMuch := func(c DoctorCheck) bool { return c.Code == strict.Code && c.Level >= strict.Level }
	return strict.Level != finding.OK && !slices.ContainsFunc(r.Checks, saysAsMuch)
}
