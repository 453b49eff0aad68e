package main

import "slices"

// rewrite rewrites the table, at times while a command waits for its lock.
func (r *round) rewrite() {
	const alter = "ALTER TABLE outbox ALTER topic TYPE text USING topic || ''"
	r.rewritten = true
	if r.oneIn(2) {
		r.exec(pick(r, alter, "VACUUM FULL outbox"))
		return
	}
	r.exec("BEGIN; " + alter)
	p := r.spawn(r.relay, "relay verify"+r.comparing(), nil, nil)
	defer func() { _ = p.Close() }()
	r.await("verify waits for the rewrite", func() bool {
		return !p.Running() || len(column[int](r, "SELECT 1 FROM pg_locks WHERE NOT granted")) > 0
	})
	r.exec("COMMIT")
	r.checkSuccess("verify", r.wait(p))
}

// promote changes the timeline, and loses nothing.
func (r *round) promote() {
	r.stop()
	must(r.pg.Promote(r.ctx))
	r.connect()
	r.noteFork(true)
	r.start()
}

const ofTheSlot = " FROM pg_replication_slots WHERE slot_name = 'outbox_relay'"

func (r *round) flushedLSN() string {
	return column[string](r, "SELECT pg_current_wal_flush_lsn()::text")[0]
}

// pending returns the events that the slot has yet to confirm. Without a slot there are none.
func (r *round) pending() []*event {
	return r.where(func(e *event) bool {
		return !e.rolledBack && !e.unpublished && r.slotIs("confirmed_flush_lsn <= $1::text::pg_lsn", e.lsn)
	})
}

// noteSlotLoss runs before the slot is lost.
func (r *round) noteSlotLoss() {
	if !r.slotIs("true") {
		return
	}
	for _, e := range r.events {
		e.slotless = e.slotless && e.deleted // the row of an earlier loss was there to be found
	}
	for _, e := range r.pending() {
		e.slotless, e.unrecorded = true, true // a relay may have stored it, and died before it wrote the receipt
	}
}

// excuseWithoutState notes that only the ledger would have shown the loss of some events.
func (r *round) excuseWithoutState(events []*event) {
	for _, e := range events {
		if r.stateless && e.limit == "" {
			e.limit = slotRule
		}
	}
}

func (r *round) dropSlot() {
	r.stop()
	r.write()
	r.noteSlotLoss()
	r.exec("SELECT pg_drop_replication_slot(slot_name)" + ofTheSlot)
}

func (r *round) recreateSlot() {
	r.dropSlot()
	if r.oneIn(2) {
		r.shell("relay slot create")
	} else {
		if !r.newSlotWouldShow() {
			slotless := r.where(func(e *event) bool { return e.slotless })
			r.excuseWithoutState(slotless)
			for _, e := range slotless {
				e.hiddenGap = true
			}
		}
		r.exec("SELECT pg_create_logical_replication_slot('outbox_relay', 'pgoutput')")
	}
	if r.oneIn(3) { // the operator looks first, and that must not erase the signs
		r.write()
		r.verify()
	}
	r.start()
}

// newSlotWouldShow reports whether a message of the old slot, or the slot's record, tells a slot that SQL creates now from the old one.
func (r *round) newSlotWouldShow() bool {
	silent := r.silentSinceFork()
	byMessage := !silent && r.streamInfo().State.Msgs > 0
	byRecord := !r.stateLost && (!silent || r.promoted)
	return byMessage || byRecord
}

func (r *round) noteFork(promoted bool) {
	r.receive()
	r.forkedAt, r.promoted = 1+len(r.messages), promoted
}

// silentSinceFork reports whether there was a promotion or a restore, and no event has been stored since.
func (r *round) silentSinceFork() bool {
	r.receive()
	return r.forkedAt > 0 && !slices.ContainsFunc(r.messages[min(r.forkedAt-1, len(r.messages)):], func(e *event) bool { return e != nil })
}

func (r *round) advanceSlot() {
	r.stop()
	r.write()
	r.excuseWithoutState(r.pending())
	for _, e := range r.pending() {
		e.unrecorded = true // a relay may have stored it, and died before it wrote the receipt
	}
	r.exec("SELECT pg_replication_slot_advance(slot_name, pg_current_wal_lsn())" + ofTheSlot)
	r.start()
}

func (r *round) unpublish() {
	r.transact(func() []*event {
		r.exec("ALTER PUBLICATION outbox_relay DROP TABLE outbox")
		events := r.insertRows("order", 1+r.rand.IntN(5))
		r.exec("ALTER PUBLICATION outbox_relay ADD TABLE outbox")
		for _, e := range events {
			e.unpublished = true
		}
		return events
	})
}

// dumpSlowly holds the snapshot and the locks of a pg_dump for several steps.
func (r *round) dumpSlowly() {
	r.write()
	r.catchUp()
	r.dump = r.dial(r.pg)
	tables := append(r.stateTables(), "outbox", "aggregate")
	get(r.dump.Exec(r.ctx, "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY; SELECT 1"))
	for _, table := range tables {
		get(r.dump.Exec(r.ctx, "LOCK "+table+" IN ACCESS SHARE MODE"))
	}
	r.prune()
	for range 3 {
		pick(r, r.write, r.write, r.prune, r.audit, r.repairTwice, r.consume, r.awaitExpiry)()
		r.checkNoLoss()
	}
	r.logf("the dump ends")
	must(r.dump.Close(r.ctx))
	r.dump = nil
	r.prune()
	r.verifyCaughtUp()
}
