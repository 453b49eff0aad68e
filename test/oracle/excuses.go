package main

import (
	"slices"

	"github.com/relay/relay/test/setups"
)

// excuse is a reason for which a check lets something pass. The summary of a run counts each use.
type excuse string

// Why relay cannot know that an event is lost.
const (
	rowDeleted      excuse = "the audit cannot see deleted rows (guarantees.md)"
	recordLost      excuse = "an interval that may be lost goes with both copies of the slot's record (repair.md)"
	slotRule        excuse = "without relay_state the slot rule presumes delivery (retention.md)"
	gapUnnoticed    excuse = "a slot that is recreated without a sign gets no interval that may be lost (state.md)"
	evidenceExpired excuse = "the stream overwrote and removed the evidence of a power loss before a leader saw it (repair.md)"
)

// Why relay may raise an alarm about a row that is in order.
const (
	erasedAndRedated   excuse = "a row with a reusable id has another payload and another created_at than its event"
	earlierAndRedated  excuse = "a row with a reusable id predates the slot, and has another created_at"
	erasedAndBackdated excuse = "without a ledger, a backdated row with a reusable id has another payload than its event"
	noEvidence         excuse = "without a ledger, a row has no evidence if the stream has no message of it"
	ageLost            excuse = "without a ledger, an update or a rewrite hides that a row predates the slot"
	updatedLooksReused excuse = "an updated row looks like another event with its id"
)

// Why relay may call a delivered event missing, and send it again.
const (
	staleRemoval excuse = "stale state knows of a purge, and not of the repair that followed it"
	receiptLost  excuse = "an event has no message any more, and may lack its receipt"
	looksNew     excuse = "without a ledger, a row with another created_at looks new once its message is gone"
)

// Why relay may count the message of a deleted row as rolled back.
const (
	neverReceipted excuse = "without a ledger, the message of a deleted row looks rolled back"
	receiptErased  excuse = "after a loss of state, the message of a deleted row looks rolled back"
	receiptUndone  excuse = "after a restore on the same timeline, the message of a deleted row looks rolled back"
)

// Why status may exit 0 although an event is lost.
const (
	warnsOfParked  excuse = "status only warns of a parked event"
	warnsOfUnknown excuse = "status only warns of an unknown event"
	secondPass     excuse = "a loss is reported by the second pass of the audit"
)

// Why a check of a whole command is left out. These concern no row.
const (
	noReport         excuse = "verify has failed or has not named every row, so its verdicts are not checked"
	repairUnfinished excuse = "a repair has failed, so the next one may have work to do"
	leaderRepairs    excuse = "the leader may repair too, so no second repair is checked"
	looksLikeClone   excuse = "the last message of a stream looks like that of a second primary, so repair needs --take-over"
)

func excuses() []excuse {
	return []excuse{
		rowDeleted, recordLost, slotRule, gapUnnoticed, evidenceExpired,
		erasedAndRedated, earlierAndRedated, erasedAndBackdated, noEvidence, ageLost, updatedLooksReused,
		staleRemoval, receiptLost, looksNew,
		neverReceipted, receiptErased, receiptUndone,
		warnsOfParked, warnsOfUnknown, secondPass,
		noReport, repairUnfinished, leaderRepairs, looksLikeClone,
	}
}

// use counts one use of an excuse.
func (r *round) use(why excuse, what any) {
	r.counts[string(why)]++
	r.logf("%v is excused: %s", what, why)
}

// unexcused uses the excuse of each event that has one, and returns the others.
func (r *round) unexcused(events []*event, excuseOf func(*event) excuse) (rest []*event) {
	for _, e := range events {
		if why := excuseOf(e); why != "" {
			r.use(why, e)
		} else {
			rest = append(rest, e)
		}
	}
	return rest
}

// excusesCount is for a count that names no rows. It reports whether so many of the candidates have an excuse, and uses those.
func (r *round) excusesCount(count int, candidates []*event, excuseOf func(*event) excuse) bool {
	for _, e := range candidates {
		if count <= 0 {
			break
		}
		if why := excuseOf(e); why != "" {
			r.use(why, e)
			count--
		}
	}
	return count <= 0
}

// lossExcuse returns the documented limit that keeps relay from knowing that an event is lost, or "".
func (r *round) lossExcuse(e *event) excuse {
	switch {
	case e.deleted && !e.slotless:
		return rowDeleted
	case e.deleted && r.recordLost():
		return recordLost
	case e.deleted && e.hiddenGap:
		return gapUnnoticed
	case e.limit == rowDeleted || r.removes: // the other limits need a stream that explains an absence
		return e.limit
	}
	return ""
}

// alarmExcuse returns why relay cannot prove on a healthy system that a row is in order, or "".
func (r *round) alarmExcuse(e *event) excuse {
	reusable, noLedger := !r.setup.Has(setups.RandomUUID), r.setup.Has(setups.NoState)
	neverSent := e.earlier && e.outstanding() // so there is no message to compare its content with
	switch {
	case reusable && e.redated && e.erased:
		return erasedAndRedated
	case reusable && e.redated && neverSent:
		return earlierAndRedated
	case !noLedger:
		return ""
	case reusable && e.backdated && e.erased:
		return erasedAndBackdated
	case neverSent && (e.updated || r.wasRewritten()):
		return ageLost
	case r.messagesGone(e, len(r.messages)):
		return noEvidence
	}
	return ""
}

// resendExcuse returns why relay may have missed a delivered event when the stream had stored so many messages, or "".
func (r *round) resendExcuse(e *event, stored int) excuse {
	switch {
	case r.stateLost && e.removedSeq != 0:
		return staleRemoval
	case !r.messagesGone(e, stored):
		return ""
	case e.unrecorded:
		return receiptLost
	case e.redated && r.setup.Has(setups.NoState):
		return looksNew
	}
	return ""
}

// rollbackExcuse returns why an event without a row may have no receipt either, or "".
func (r *round) rollbackExcuse(e *event) excuse {
	switch {
	case r.setup.Has(setups.NoState):
		return neverReceipted
	case r.stateLost:
		return receiptErased
	case r.unforked && e.unrecorded:
		return receiptUndone
	}
	return ""
}

// messagesGone reports whether the stream removes messages, and has none of an event among the first so many that it stored.
func (r *round) messagesGone(e *event, stored int) bool {
	return r.removes && !slices.ContainsFunc(e.sequences, func(seq uint64) bool {
		// After a rollback of the broker, another message has the sequence.
		return seq <= uint64(stored) && r.messages[seq-1] == e && r.streamHas(seq)
	})
}
