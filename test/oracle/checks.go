package main

import (
	"fmt"
	"slices"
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
	givesWay    check = "gives-way"
	accounted   check = "accounted"
	sameAnswer  check = "same-answer"
	readOnly    check = "read-only"
)

func (c check) Error() string { return string(c) }

func (c check) failf(format string, args ...any) {
	must(fmt.Errorf("%w: %s", c, fmt.Sprintf(format, args...)))
}

func (r *round) checkNoLoss() {
	// The table is read first: the leader's retention may delete a row right after its delivery.
	rows := r.rows()
	pruned := r.where(func(e *event) bool { return !rows[e.number] && !e.deleted && !e.rolledBack })
	r.pruned = len(pruned)
	if lost := r.unexcused(slices.DeleteFunc(pruned, func(e *event) bool { return !e.outstanding() }), r.lossExcuse); len(lost) > 0 {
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
	if lost := r.unexcused(r.where((*event).owed), r.lossExcuse); len(lost) > 0 {
		trueVerdict.failf("%s exits 0, but %v were never delivered", command, lost)
	}
}

// checkKinds checks the kind of each row in a report, so that one loss that relay knows of cannot hide another.
// Before verify began, the events in delivered were so, and the stream had stored so many messages.
func (r *round) checkKinds(rep report, delivered []*event, stored int) {
	if !rep.complete() {
		r.use(noReport, "verify")
		return
	}
	rows := r.rows()
	settled := r.where(func(e *event) bool { return e.owed() && rows[e.number] && !rep.kindOf(e).open() })
	if settled = r.unexcused(settled, r.lossExcuse); len(settled) > 0 {
		trueVerdict.failf("verify calls %v %s, but they were never delivered", settled, rep.kindOf(settled[0]))
	}
	for _, e := range delivered {
		switch kind := rep.kindOf(e); {
		case kind == missing && !r.mayResend(e, stored):
			noAlarm.failf("verify calls %s missing, whose message nobody has purged or deleted", e)
		case kind == idReused && !r.sharesID(e):
			if !e.updated {
				noAlarm.failf("verify calls the id of %s reused, which no other event has had", e)
			}
			r.use(updatedLooksReused, e)
		}
	}
}

// checkAlarm checks a verify that has not exited 0 on a healthy system. Each row that it complains of needs its own excuse.
func (r *round) checkAlarm(rep report) {
	alarming := r.where(func(e *event) bool { return rep.kindOf(e).alarming() })
	if len(alarming) == 0 || rep.mayBeLost || !rep.complete() {
		noAlarm.failf("verify exits %d on a healthy system", rep.code)
	}
	if rest := r.unexcused(alarming, r.alarmExcuse); len(rest) > 0 {
		noAlarm.failf("verify calls %v %s on a healthy system", rest, rep.kindOf(rest[0]))
	}
}

// checkRolledBack bounds the count of rolled-back messages, since an operator compensates for each. It may be lower: relay cannot
// name a message that is gone.
func (r *round) checkRolledBack(rep report) {
	rows, rolledBack := r.rows(), 0
	var rowless []*event // once for each message
	for _, e := range r.where((*event).delivered) {
		if e.rolledBack {
			rolledBack += len(e.sequences)
		} else if !rows[e.number] {
			rowless = append(rowless, slices.Repeat([]*event{e}, len(e.sequences))...)
		}
	}
	if got := rep.counts["rolled_back"]; !r.excusesCount(got-rolledBack, rowless, r.rollbackExcuse) {
		noAlarm.failf("verify calls %d messages rolled back, and only %d are", got, rolledBack)
	}
}

// mayResend reports whether relay had a reason to miss a delivered event when the stream had stored so many messages.
func (r *round) mayResend(e *event, stored int) bool {
	return e.removed() || len(r.unexcused([]*event{e}, func(e *event) excuse { return r.resendExcuse(e, stored) })) == 0
}

// checkResend checks a message of a repair before it is recorded.
func (r *round) checkResend(e *event) {
	if e.delivered() && !r.mayResend(e, len(r.messages)) {
		noResend.failf("a repair resent %s, whose messages %v nobody had purged or deleted", e, e.sequences)
	}
}

// checkStatus checks the exit code of a status after an audit that began when relay had caught up. The audit names no rows, so
// its counts must fit the rows that have an excuse.
func (r *round) checkStatus(code int, parked bool, audit audited) {
	rows := r.rows()
	hasRow := func(e *event) bool { return rows[e.number] }
	if code != 0 {
		if !r.damaged && (audit.Missing == 0 || !r.excusesCount(audit.Missing, r.where(hasRow), r.alarmExcuse)) {
			noAlarm.failf("status exits %d on a healthy system", code)
		}
		return
	}
	if lost := r.unexcused(r.where((*event).owed), r.statusExcuse(parked, audit.Unknown)); len(lost) > 0 {
		trueStatus.failf("status exits 0 after an audit, but %v were never delivered", lost)
	}
}

// statusExcuse returns a function that says why status need not fail for a lost event. Each event that status counts as unknown
// excuses one that has a row.
func (r *round) statusExcuse(parked bool, unknown int) func(*event) excuse {
	return func(e *event) excuse {
		switch limit := r.lossExcuse(e); {
		case parked && (e.unstorable || r.sharesID(e)):
			return warnsOfParked
		case limit != "":
			return limit
		case unknown > 0 && !e.deleted:
			unknown--
			return warnsOfUnknown
		}
		return ""
	}
}
