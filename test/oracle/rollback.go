package main

import (
	"slices"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/setups"
)

// restore takes PostgreSQL back to a base backup or to a snapshot with the slot, on the same timeline or on a new one.
func (r *round) restore() {
	keepsSlot, newTimeline := r.oneIn(3), r.oneIn(2)
	r.stop()
	if r.oneIn(2) {
		r.write()
	}
	r.logf("backup; with the slot: %t", keepsSlot)
	if keepsSlot {
		must(r.pg.CopyDisk(r.ctx))
	} else {
		must(r.pg.Backup(r.ctx))
	}
	r.connect()
	keepsSlot = keepsSlot && r.slotIs("true")
	r.loseHistory(r.pending(), keepsSlot, func() bool {
		r.kill()
		r.logf("restore; on a new timeline: %t", newTimeline)
		must(r.pg.Restore(r.ctx))
		r.unforked = r.unforked || !newTimeline
		if newTimeline {
			must(r.pg.Promote(r.ctx))
		}
		return newTimeline
	})
}

// promoteLaggingStandby cuts a streaming standby off, crashes the primary later, and promotes the standby.
func (r *round) promoteLaggingStandby() {
	r.stop()
	r.standby = get(r.pg.StartStandby(r.ctx))
	r.closers = append(r.closers, r.standby.Close)
	r.connect()
	r.start()
	r.write()
	if r.setup.Has(setups.Bigserial) && !r.oneIn(4) { // else the standby's sequence is up to 32 ahead
		r.exec("SELECT setval('outbox_id_seq', last_value) FROM outbox_id_seq")
	}
	pending, lsn, standby := r.pending(), r.flushedLSN(), r.dial(r.standby)
	holds := func(sql string) (yes bool) {
		must(standby.QueryRow(r.ctx, sql).Scan(&yes))
		return yes
	}
	r.await("the standby replays "+lsn, func() bool { return holds("SELECT pg_last_wal_replay_lsn() >= '" + lsn + "'") })
	must(r.standby.Set(r.ctx, "primary_conninfo", ""))
	r.await("the standby is cut off", func() bool { return holds("SELECT NOT EXISTS (SELECT FROM pg_stat_wal_receiver)") })
	r.logf("the standby is cut off")
	r.loseHistory(pending, false, func() bool {
		if r.oneIn(2) {
			r.kill()
		}
		r.logf("the primary crashes, and the standby is promoted")
		must(r.pg.Stop(r.ctx, sandbox.Immediate))
		must(r.standby.TakeOver(r.ctx))
		r.pg, r.standby = r.standby, nil
		return true
	})
}

// loseHistory has events delivered that rollBack then undoes, and lets the application and the operator carry on.
// The events in pending were so at the point to which PostgreSQL returns.
func (r *round) loseHistory(pending []*event, keepsSlot bool, rollBack func() (promoted bool)) {
	cut, undelivered := len(r.events), r.where(func(e *event) bool { return !e.delivered() || e.removed() })
	if !r.oneIn(4) {
		r.widenWindow()
	}
	for range 1 + r.rand.IntN(2) {
		r.write()
		r.catchUp()
		if !r.oneIn(4) {
			r.consume()
		}
	}
	if !keepsSlot {
		r.noteSlotLoss()
	}
	promoted := rollBack()
	r.connect()
	r.noteFork(promoted)
	for _, e := range r.events[cut:] {
		e.rolledBack = true
	}
	for _, e := range append(pending, undelivered...) {
		e.unrecorded = true
	}
	r.carryOn()
}

// carryOn follows a rollback of PostgreSQL, after which the application issues ids again unless they are random.
func (r *round) carryOn() {
	first := len(r.events)
	r.narrowWindowSoon()
	if r.oneIn(2) {
		r.write()
		r.excuseWithoutState(r.events[first:])
	}
	if r.oneIn(2) {
		r.verify()
	}
	if !r.catchUp() && !r.oneIn(4) {
		r.repair()
	}
	r.write()
	r.excuseWithoutState(r.events[first:])
	r.catchUp()
	r.narrowWindow()
	r.verify()
}

// rollBackBroker puts an older copy of JetStream's store back, as a host does that loses power.
func (r *round) rollBackBroker() {
	r.catchUp()
	r.stop()
	r.receive()
	cut := uint64(len(r.messages))
	putBack := r.copyStore()
	for range 1 + r.rand.IntN(2) {
		r.write()
		r.catchUp()
	}
	if r.oneIn(3) {
		r.consume()
	}
	// Retention could delete a row after the loss on evidence from before it, so that relay does not survive.
	survives := r.oneIn(3) && r.running() && !r.setup.Has(setups.Retention)
	if survives {
		must(r.leader.Freeze(r.ctx)) // it must not publish before the subscriber is back
	} else {
		r.kill()
	}
	undone, lost := r.forgetMessagesAfter(cut)
	putBack()
	rows := r.rows()
	if r.setup.Has(setups.Shared) && !r.oneIn(4) {
		r.writeForeign(undone + r.rand.IntN(3))
	}
	if survives {
		must(r.leader.Thaw())
	}
	if r.oneIn(2) {
		r.write() // another publisher may write, too
	}
	r.receive()
	overwritten := slices.Contains(r.messages[cut:], nil)
	for _, e := range lost {
		if e.slotless = false; !rows[e.number] {
			e.limit = rowDeleted
		} else if overwritten && (r.limited() || !r.slotIs("true")) {
			e.limit = evidenceExpired
		}
	}
	r.excuseWithoutState(lost)
	r.audit()
}

// forgetMessagesAfter takes the newest messages out of the record. It returns their number, and the events that are
// lost with them: a message that the stream had already removed has served its purpose.
func (r *round) forgetMessagesAfter(cut uint64) (undone int, lost []*event) {
	r.receive()
	for seq := uint64(len(r.messages)); seq > cut; seq-- {
		e := r.messages[seq-1]
		if undone++; e == nil {
			continue
		}
		if !r.streamHas(seq) {
			e.unrecorded = true
			continue
		}
		if e.sequences = e.sequences[:len(e.sequences)-1]; !e.delivered() {
			lost = append(lost, e)
		}
	}
	r.messages = r.messages[:cut]
	r.logf("the broker loses %d messages after %d, and with them %v", undone, cut, lost)
	return undone, lost
}
