package main

import (
	"fmt"
	"slices"

	"github.com/relay/relay/test/setups"
)

// check is the name of a check, and the error that its violations wrap.
type check string

const (
	noLoss      check = "no-loss"
	trueVerdict check = "true-verdict"
	trueStatus  check = "true-status"
	noAlarm     check = "no-false-alarm"
	noResend    check = "no-resend"
	recovers    check = "recovers"
)

func (c check) Error() string { return string(c) }

func (c check) failf(format string, args ...any) {
	must(fmt.Errorf("%w: %s", c, fmt.Sprintf(format, args...)))
}

// limitOf returns the documented limit that keeps relay from knowing that an event is lost, or "".
func (r *round) limitOf(e *event) limit {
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

// unprovable reports whether a row may rightly be unknown. Without a ledger a delivered event may have neither a message nor a
// receipt, and only its transaction id shows that a row is older than the slot. A row that has nothing in common with its event
// but an id that can be issued again looks like another event.
func (r *round) unprovable() bool {
	keptOnlyItsID := func(e *event) bool {
		neverSent := e.earlier && e.outstanding() // so there is no message to compare its content with
		return (e.erased || neverSent) && e.redated || e.erased && e.backdated && r.setup.Has(setups.NoState)
	}
	if !r.setup.Has(setups.RandomUUID) && len(r.where(keptOnlyItsID)) > 0 {
		return true
	}
	lostItsAge := func(e *event) bool { return e.earlier && e.outstanding() && (e.updated || r.rewritten) }
	return r.setup.Has(setups.NoState) && (r.removes || len(r.where(lostItsAge)) > 0)
}

// unexcused returns those of some lost events that no documented limit covers.
func (r *round) unexcused(lost []*event) []*event {
	return slices.DeleteFunc(lost, func(e *event) bool {
		why := r.limitOf(e)
		if why != "" {
			r.remark("limit: %s", why)
		}
		return why != ""
	})
}

func (r *round) checkNoLoss() {
	// The table is read first: the leader's retention may delete a row right after its delivery.
	rows := r.rows()
	pruned := r.where(func(e *event) bool { return !rows[e.number] && !e.deleted && !e.rolledBack })
	r.pruned = len(pruned)
	if lost := r.unexcused(slices.DeleteFunc(pruned, func(e *event) bool { return !e.outstanding() })); len(lost) > 0 {
		noLoss.failf("relay deleted the rows of %v, which are neither delivered nor given up", lost)
	}
}

// checkDelivered runs when a relay has caught up on a healthy system. It needs no rows.
func (r *round) checkDelivered() {
	if lost := r.where(func(e *event) bool { return e.owed() && e.number >= r.healthySince }); len(lost) > 0 {
		noLoss.failf("relay confirmed %v on a healthy system, and never delivered them", lost)
	}
}

// checkSuccess checks the exit code of a verify or repair that has just ended.
func (r *round) checkSuccess(command string, code int) {
	if code != 0 {
		return
	}
	if lost := r.unexcused(r.where((*event).owed)); len(lost) > 0 {
		trueVerdict.failf("%s exits 0, but %v were never delivered", command, lost)
	}
}

// checkKinds checks the kind of each row in a report, so that one loss that relay knows of cannot hide another.
// The events in delivered were so before verify began.
func (r *round) checkKinds(rep report, delivered []*event) {
	if !rep.complete() {
		return
	}
	rows := r.rows()
	settled := r.where(func(e *event) bool { return e.owed() && rows[e.number] && !rep.kindOf(e).open() })
	if settled = r.unexcused(settled); len(settled) > 0 {
		trueVerdict.failf("verify calls %v %s, but they were never delivered", settled, rep.kindOf(settled[0]))
	}
	for _, e := range delivered {
		switch kind := rep.kindOf(e); {
		case kind == missing && !r.mayResend(e):
			noAlarm.failf("verify calls %s missing, whose message nobody has purged or deleted", e)
		case kind == idReused && !r.sharesID(e) && !e.updated:
			noAlarm.failf("verify calls the id of %s reused, which no other event has had", e)
		}
	}
}

// checkRolledBack bounds the count of rolled-back messages, since an operator compensates for each. It may be lower: relay cannot
// name a message that is gone. Without receipts, a documented limit applies to deleted rows.
func (r *round) checkRolledBack(rep report) {
	rows, messages := r.rows(), 0
	traceless := func(e *event) bool {
		noReceipt := r.setup.Has(setups.NoState) || r.stateLost || r.unforked && e.unrecorded
		return noReceipt && !rows[e.number]
	}
	for _, e := range r.where(func(e *event) bool { return e.rolledBack || traceless(e) }) {
		messages += len(e.sequences)
	}
	if got := rep.counts["rolled_back"]; got > messages {
		noAlarm.failf("verify calls %d messages rolled back, and only %d are", got, messages)
	}
}

// mayResend reports whether relay has a reason to send a delivered event again.
func (r *round) mayResend(e *event) bool {
	stale := r.stateLost && e.removedSeq != 0            // stale state may know of a purge and not of the repair that followed it
	looksNew := e.redated && r.setup.Has(setups.NoState) // a documented limit: nothing is left that tells it from a new row
	return e.removed() || stale || (e.unrecorded || looksNew) && r.removes
}

// checkResend checks a message of a repair before it is recorded.
func (r *round) checkResend(e *event) {
	if e.delivered() && !r.mayResend(e) {
		noResend.failf("a repair resent %s, whose messages %v nobody had purged or deleted", e, e.sequences)
	}
}

// checkStatus checks the exit code of a status after an audit that began when relay had caught up.
func (r *round) checkStatus(code int, parked bool) {
	if code != 0 {
		if !r.damaged && !r.unprovable() {
			noAlarm.failf("status exits %d on a healthy system", code)
		}
		return
	}
	if lost := r.failsStatus(parked); len(lost) > 0 {
		trueStatus.failf("status exits 0 after an audit, but %v were never delivered", lost)
	}
}

// failsStatus returns the events for which status must fail. Parked ones are only a warning.
func (r *round) failsStatus(parked bool) []*event {
	return r.unexcused(r.where(func(e *event) bool { return e.owed() && (!parked || !e.unstorable && !r.sharesID(e)) }))
}
