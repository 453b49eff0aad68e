package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// check is the name of a check, and the error that its violations wrap.
type check string

const (
	noLoss      check = "no-loss"
	trueVerdict check = "true-verdict"
	noResend    check = "no-resend"
)

func (c check) Error() string { return string(c) }

func (c check) failf(format string, args ...any) {
	must(fmt.Errorf("%w: %s", c, fmt.Sprintf(format, args...)))
}

// record is what the writer, the subscriber and the operator know without asking relay.
type record struct {
	events   []event // all that committed, by number
	earlier  int     // so many of them committed before the slot was created
	messages []int   // the event of each stream sequence, from 1
	repaired int     // messages that a repair sent
	pruned   int     // rows that are gone
}

type event struct {
	delivered  bool
	givenUp    bool
	sequence   uint64 // of its newest message
	removedSeq uint64 // of its newest message that the operator purged or deleted
}

// idPrefix and an event's number in twelve digits make its id.
const idPrefix = "00000000-0000-4000-8000-"

func number(id string) int { return get(strconv.Atoi(strings.TrimPrefix(id, idPrefix))) }

// receive records all that the stream has stored by now.
func (r *round) receive() {
	for last := r.streamInfo().State.LastSeq; uint64(len(r.messages)) < last; {
		header := get(r.subscriber.NextMsg(patience)).Header
		n, repaired := number(header.Get("Nats-Msg-Id")), header.Get("Relay-Repaired") != ""
		r.messages = append(r.messages, n)
		if got := header.Get("Nats-Sequence"); got != strconv.Itoa(len(r.messages)) {
			must(fmt.Errorf("the subscriber got message %s instead of %d", got, len(r.messages)))
		}
		e := &r.events[n]
		if repaired {
			r.repaired++
			// Stale state may know of a purge and not of the repair that followed it.
			if e.sequence != e.removedSeq && (!r.stateLost || e.removedSeq == 0) {
				noResend.failf("repair resent event %d, whose message %d nobody had purged or deleted", n, e.sequence)
			}
		}
		e.sequence = uint64(len(r.messages))
		if header.Get("Nats-Subject") == "outbox.v2.order" && header.Get("Number") == strconv.Itoa(n) {
			e.delivered = true
		} else {
			r.logf("event %d has the wrong subject or header: %v", n, header)
		}
	}
}

// removed records that the operator has removed the messages from first to last.
func (r *round) removed(first, last uint64) {
	r.logf("removed messages %d to %d", first, last)
	r.receive()
	for seq := first; seq <= last; seq++ {
		e := &r.events[r.messages[seq-1]]
		e.removedSeq = max(e.removedSeq, seq)
	}
}

// outstanding returns the events from first on that are neither delivered nor given up.
func (r *round) outstanding(first int) (numbers []int) {
	r.receive()
	for n := first; n < len(r.events); n++ {
		if e := r.events[n]; !e.delivered && !e.givenUp {
			numbers = append(numbers, n)
		}
	}
	return numbers
}

func (r *round) checkNoLoss() {
	// The table is read first: the leader's retention may delete a row right after its delivery.
	rows := column[int](r, "SELECT n FROM outbox")
	r.pruned = len(r.events) - len(rows)
	if lost := slices.DeleteFunc(r.outstanding(0), func(n int) bool { return slices.Contains(rows, n) }); len(lost) > 0 {
		noLoss.failf("events %v were deleted, and neither delivered nor given up", lost)
	}
}

// checkVerdict checks the exit code of a verify that has just ended.
func (r *round) checkVerdict(code int) {
	if owed := r.outstanding(r.earlier); code == 0 && len(owed) > 0 {
		trueVerdict.failf("verify exits 0, but events %v were never delivered", owed)
	}
}
