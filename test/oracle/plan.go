package main

import "slices"

type step struct {
	name   string
	weight int
	damage bool
	do     func(*round)
}

// steps returns all that can happen in a round. A change here changes what each seed means.
func steps() []step {
	return []step{
		{"write", 10, false, (*round).write},
		{"update", 2, false, (*round).update},
		{"correct-rows", 1, false, (*round).correctRows},
		{"rewrite", 2, false, (*round).rewrite},
		{"promote", 1, false, (*round).promote},
		{"change-limits", 4, false, (*round).changeLimits},
		{"consume", 3, false, (*round).consume},
		{"back-up-state", 1, false, (*round).backUpState},
		{"forget-flags", 1, false, func(r *round) { r.forgetful = true }},
		{"start", 4, false, (*round).start},
		{"stop", 1, false, (*round).stop},
		{"kill", 2, false, func(r *round) { r.write(); r.kill() }},

		{"drop-slot", 6, true, (*round).dropSlot},
		{"recreate-slot", 6, true, (*round).recreateSlot},
		{"advance-slot", 6, true, (*round).advanceSlot},
		{"unpublish", 6, true, (*round).unpublish},
		{"unstorable", 4, true, func(r *round) { r.insert("bad topic", 1) }},
		{"purge", 4, true, (*round).purge},
		{"delete-message", 3, true, (*round).deleteMessage},
		{"erase-state", 4, true, (*round).eraseState},
		{"restore-state", 4, true, (*round).restoreState},

		{"verify", 3, false, func(r *round) { r.verify("") }},
		{"verify-caught-up", 3, false, func(r *round) { r.verifyCaughtUp() }},
		{"repair", 4, false, (*round).repairTwice},
		{"kill-repair", 1, false, (*round).killRepair},
		{"prune", 5, false, (*round).prune},
		{"accept", 1, false, func(r *round) { r.acceptListed("relay accept --yes" + r.flags()) }},
		{"accept-one", 1, false, (*round).acceptOne},
		{"recover", 1, false, (*round).recover},
	}
}

// plan draws the steps of a round. A round has few kinds of damage or none: with all at once, relay would rightly
// refuse most commands, and one fault would hide another.
func (r *round) plan() []step {
	var urn, plan []step
	named := map[string]step{}
	healthy := r.oneIn(6)
	for _, s := range steps() {
		named[s.name] = s
		if !s.damage || !healthy && r.oneIn(3) {
			urn = append(urn, slices.Repeat([]step{s}, s.weight)...)
		}
	}
	for range stepsPerRound {
		plan = append(plan, pick(r, urn...))
	}
	return append(plan, named["recover"], named["prune"], named["verify-caught-up"])
}
