package main

import (
	"slices"

	"github.com/relay/relay/test/setups"
)

// stepsPerRound excludes the added fault and the closing steps.
const stepsPerRound = 14

type step struct {
	name   string
	weight int
	damage bool
	do     func(*round)
	only   setups.Setup // the step needs one of these values, if there are any
}

// steps returns all that can happen in any round. A change here changes what each seed means.
func steps() []step {
	return []step{
		{"write", 10, false, (*round).write, nil},
		{"update", 8, false, (*round).update, setups.Setup{setups.Updated}},
		{"clean-up", 8, false, (*round).cleanUp, setups.Setup{setups.CleanupJob}},
		{"foreign-write", 3, false, func(r *round) { r.writeForeign(3) }, setups.Setup{setups.Shared}},
		{"correct-rows", 1, false, (*round).correctRows, nil},
		{"rewrite", 2, false, (*round).rewrite, nil},
		{"promote", 1, false, (*round).promote, nil},
		{"change-limits", 3, false, (*round).changeLimits, setups.Setup{setups.Limits, setups.Shared, setups.WorkQueue}},
		{"expire", 3, false, (*round).awaitExpiry, setups.Setup{setups.ShortMaxAge}},
		{"consume", 6, false, (*round).consume, setups.Setup{setups.WorkQueue, setups.Interest}},
		{"back-up-state", 1, false, (*round).backUpState, nil},
		{"forget-flags", 1, false, func(r *round) { r.forgetful = true }, nil},
		{"start", 4, false, (*round).start, nil},
		{"stop", 1, false, (*round).stop, nil},
		{"kill", 2, false, func(r *round) { r.write(); r.kill() }, nil},

		{"drop-slot", 6, true, (*round).dropSlot, nil},
		{"recreate-slot", 6, true, (*round).recreateSlot, nil},
		{"advance-slot", 6, true, (*round).advanceSlot, nil},
		{"unpublish", 6, true, (*round).unpublish, nil},
		{"unstorable", 4, true, func(r *round) { r.insert("bad topic", 1) }, nil},
		{"purge", 4, true, (*round).purge, nil},
		{"delete-message", 3, true, (*round).deleteMessage, nil},
		{"erase-state", 4, true, (*round).eraseState, setups.Setup{setups.Owner, setups.LeastPrivilege}},
		{"restore-state", 4, true, (*round).restoreState, setups.Setup{setups.Owner, setups.LeastPrivilege}},

		{"verify", 3, false, func(r *round) { r.verify() }, nil},
		{"verify-caught-up", 3, false, func(r *round) { r.verifyCaughtUp() }, nil},
		{"audit", 3, false, (*round).audit, nil},
		{"repair", 4, false, (*round).repairTwice, nil},
		{"kill-repair", 1, false, (*round).killRepair, nil},
		{"prune", 7, false, (*round).prune, setups.Setup{setups.Pruned, setups.Updated}},
		{"accept", 1, false, func(r *round) { r.acceptListed("relay accept --yes" + r.flags()) }, nil},
		{"accept-one", 1, false, (*round).acceptOne, nil},
		{"recover", 1, false, (*round).recover, nil},
	}
}

// addedFaults returns the steps that a set-up can name. Such a step happens once or twice in its round.
func addedFaults() []step {
	return []step{
		{name: string(setups.BrokerRollback), damage: true, do: (*round).rollBackBroker},
		{name: string(setups.Restore), damage: true, do: (*round).restore},
		{name: string(setups.LossyPromotion), damage: true, do: (*round).promoteLaggingStandby},
		{name: string(setups.LongDump), do: (*round).dumpSlowly},
	}
}

// plan draws the steps of a round. A round has few kinds of damage or none: with all at once, relay would rightly
// refuse most commands, and one fault would hide another.
func (r *round) plan() []step {
	var urn, plan []step
	named := map[string]step{}
	healthy, rarity := r.oneIn(6), 6
	if r.setup.Has(setups.NoFault, setups.LongDump) {
		rarity = 3
	}
	for _, s := range steps() {
		named[s.name] = s
		applies := s.only == nil || r.setup.Has(s.only...)
		if applies && (!s.damage || !healthy && r.oneIn(rarity)) {
			urn = append(urn, slices.Repeat([]step{s}, s.weight)...)
		}
	}
	for range stepsPerRound {
		plan = append(plan, pick(r, urn...))
	}
	for _, s := range addedFaults() {
		if r.setup.Has(setups.Value(s.name)) {
			for range pick(r, 1, 1, 2) {
				plan = slices.Insert(plan, r.rand.IntN(len(plan)), s)
			}
		}
	}
	if r.shortPath { // once on a healthy system, and once after whatever else has happened
		miss := step{name: "miss-window", do: (*round).missWindow}
		plan = slices.Insert(slices.Insert(plan, r.rand.IntN(len(plan)), miss), 0, miss)
	}
	// A prune shows what relay takes for settled, so every round ends with one before the recovery and one after it.
	plan = append(plan, named["prune"], named["recover"], named["prune"], named["verify-caught-up"])
	if r.dropsPlanned() {
		plan = append(plan, step{name: "drop-planned", damage: true, do: (*round).dropPlanned}, named["recover"])
	}
	return plan
}
