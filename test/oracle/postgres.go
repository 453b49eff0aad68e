package main

import (
	"fmt"
)

// write commits a few events. A round stays within the 100 examples that verify lists of a kind.
func (r *round) write() { r.insert("order", 1+r.rand.IntN(5)) }

func (r *round) insert(topic string, count int) {
	first := len(r.events)
	r.exec(fmt.Sprintf(`INSERT INTO outbox SELECT ('%s' || lpad(n::text, 12, '0'))::uuid, n, '%s', to_jsonb(repeat('x', %d)), %s `+
		`FROM generate_series(%d, %d) n`, idPrefix, topic, pick(r, 1, 1, 900), r.createdAt(), first, first+count-1))
	r.events = append(r.events, make([]event, count)...)
}

func (r *round) createdAt() string {
	return pick(r, r.now, r.now, r.now, r.now+" - interval '2 h'", r.now+" - interval '400 d'", r.now+" + interval '5 min'", "NULL")
}

func (r *round) update() {
	change := pick(r, "payload = '{}'", "n = n", "created_at = "+r.createdAt())
	r.exec(fmt.Sprintf("UPDATE outbox SET %s WHERE n %% 2 = %d", change, r.rand.IntN(2)))
}

func (r *round) correctRows() { r.exec("UPDATE outbox SET topic = 'order' WHERE topic <> 'order'") }

// rewrite rewrites the table, at times while a command waits for its lock.
func (r *round) rewrite() {
	const alter = "ALTER TABLE outbox ALTER topic TYPE text USING topic || ''"
	if r.oneIn(2) {
		r.exec(pick(r, alter, "VACUUM FULL outbox", "CLUSTER outbox USING outbox_pkey"))
		return
	}
	r.exec("BEGIN; " + alter)
	p := r.spawn("relay verify"+r.comparing(), nil)
	defer func() { _ = p.Close() }()
	r.await("verify waits for the rewrite", func() bool {
		return !p.Running() || len(column[int](r, "SELECT 1 FROM pg_locks WHERE NOT granted")) > 0
	})
	r.exec("COMMIT")
	r.checkVerdict(r.wait(p))
}

func (r *round) promote() {
	r.stop()
	must(r.conn.Close(r.ctx))
	must(r.pg.Promote(r.ctx))
	r.connect()
	r.start()
}

const ofTheSlot = " FROM pg_replication_slots WHERE slot_name = 'outbox_relay'"

func (r *round) dropSlot() {
	r.stop()
	r.write()
	r.exec("SELECT pg_drop_replication_slot(slot_name)" + ofTheSlot)
}

func (r *round) recreateSlot() {
	r.dropSlot()
	if r.oneIn(2) {
		r.shell("relay slot create")
	} else {
		r.exec("SELECT pg_create_logical_replication_slot('outbox_relay', 'pgoutput')")
	}
	r.start()
}

func (r *round) advanceSlot() {
	r.stop()
	r.write()
	r.exec("SELECT pg_replication_slot_advance(slot_name, pg_current_wal_lsn())" + ofTheSlot)
	r.start()
}

func (r *round) unpublish() {
	r.exec("BEGIN; ALTER PUBLICATION outbox_relay DROP TABLE outbox")
	r.write()
	r.exec("ALTER PUBLICATION outbox_relay ADD TABLE outbox; COMMIT")
}
