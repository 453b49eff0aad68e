package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/test/setups"
)

// write commits a few events. A round stays within the 100 examples that verify lists of a kind.
func (r *round) write() {
	r.insert("order", 1+r.rand.IntN(5))
	if r.oneIn(3) {
		r.writeForeign(1)
	}
}

func (r *round) insert(topic string, count int) {
	r.transact(func() []*event { return r.insertRows(topic, count) })
}

// transact commits the events that do inserts.
func (r *round) transact(do func() []*event) {
	get(r.conn.Exec(r.ctx, "BEGIN"))
	events := do()
	get(r.conn.Exec(r.ctx, "COMMIT"))
	slotless := !r.slotIs("true")
	for _, e := range events {
		e.slotless = slotless
	}
}

// insertRows inserts events in the open transaction. Each payload names its event, so no two have the same content.
func (r *round) insertRows(topic string, count int) []*event {
	return r.insertRowsAt(topic, count, r.createdAt())
}

func (r *round) insertRowsAt(topic string, count int, createdAt string) []*event {
	first := len(r.events)
	columns, values := "", ""
	if !r.setup.Has(setups.NoCreatedAt) {
		columns, values = ", created_at", ", "+createdAt
	}
	sql := fmt.Sprintf(`WITH a AS (UPDATE aggregate SET version = version + %[1]d RETURNING version - %[1]d AS last)
		INSERT INTO outbox (id, n, topic, payload, aggregate_id, sequence%[2]s)
		SELECT %[3]s, %[4]d + i - 1, $1, jsonb_build_object('n', %[4]d + i - 1, 'text', repeat('x', %[5]d)), 'order-1', last + i%[6]s
		FROM a, generate_series(1, %[1]d) i RETURNING id::text, payload::text, pg_current_wal_insert_lsn()::text`,
		count, columns, r.setup.IDSQL("last + i"), first, pick(r, 1, 1, 900), values)
	var id, payload, lsn string
	get(pgx.ForEachRow(get(r.conn.Query(r.ctx, sql, topic)), []any{&id, &payload, &lsn}, func() error {
		r.events = append(r.events, &event{
			number: len(r.events), id: id, payloads: []string{payload}, lsn: lsn,
			unstorable: topic != "order", deleted: r.setup.Has(setups.DeletedAtOnce),
			backdated: createdAt != "NULL" && !strings.HasSuffix(createdAt, r.now) && !strings.Contains(createdAt, " + "),
		})
		return nil
	}))
	r.logf("insert %v, topic %q%s", r.events[first:], topic, values)
	if r.setup.Has(setups.DeletedAtOnce) {
		r.exec("DELETE FROM outbox")
	}
	return r.events[first:]
}

// anyCreatedAt reports whether the table has a created_at that takes any value.
func (r *round) anyCreatedAt() bool { return !r.setup.Has(setups.Partitioned, setups.NoCreatedAt) }

func (r *round) createdAt() string {
	if r.setup.Has(setups.Partitioned) && r.oneIn(2) {
		_, at := r.addPastPartition()
		return at
	}
	if !r.anyCreatedAt() {
		return r.now
	}
	return pick(r, r.now, r.now, r.now, r.now, r.now+" - interval '2 h'", r.now+" - interval '400 d'", r.now+" + interval '5 min'", "NULL")
}

// addPastPartition gives retention a partition to drop, and returns its name and a time in it.
func (r *round) addPastPartition() (name, at string) {
	r.partitions++
	day := r.began.UTC().AddDate(0, 0, -1-r.partitions)
	name, from, to := "outbox_p"+day.Format("20060102"), day.Format(time.DateOnly), day.AddDate(0, 0, 1).Format(time.DateOnly)
	sql := fmt.Sprintf("CREATE TABLE %[1]s (LIKE outbox); ALTER TABLE outbox ATTACH PARTITION %[1]s FOR VALUES FROM ('%s 0:00Z') TO ('%s 0:00Z')",
		name, from, to)
	if !r.setup.Has(setups.LeastPrivilege) {
		sql += "; ALTER TABLE " + name + " OWNER TO " + setups.Role
	}
	r.exec(sql)
	return name, "'" + from + " 12:00Z'"
}

// update changes half of the rows. It leaves a partition key alone, since a row that moves is sent again.
func (r *round) update() {
	const erase = "payload = jsonb_build_object('erased', n)"
	change, half := pick(r, erase, erase, "n = n"), r.rand.IntN(2)
	if r.anyCreatedAt() && r.oneIn(3) {
		change = "created_at = " + r.createdAt()
	}
	for _, e := range r.events {
		if e.number%2 == half {
			e.updated, e.payloads = true, append(e.payloads, fmt.Sprintf(`{"erased": %d}`, e.number))
			e.erased = e.erased || change == erase
			e.redated = e.redated || strings.HasPrefix(change, "created_at")
		}
	}
	r.exec(fmt.Sprintf("UPDATE outbox SET %s WHERE n %% 2 = %d", change, half))
}

func (r *round) correctRows() {
	for _, e := range r.events {
		e.updated = e.updated || e.unstorable
	}
	r.exec("UPDATE outbox SET topic = 'order' WHERE topic <> 'order'")
}

// cleanUp is the application's job, which deletes all but the newest rows, delivered or not.
func (r *round) cleanUp() {
	numbers := column[int](r, "DELETE FROM outbox WHERE n < $1 RETURNING n", len(r.events)-pick(r, 0, 2, 6))
	r.logf("the cleanup job deletes %v", numbers)
	slot := r.slotIs("true")
	for _, n := range numbers {
		e := r.events[n]
		e.deleted, e.slotless = true, e.slotless && !slot
	}
}

// skipIssuedIDs keeps the application from issuing the ids of rolled-back events again.
func (r *round) skipIssuedIDs() {
	sql := fmt.Sprintf("UPDATE aggregate SET version = version + %d", len(r.events))
	if r.setup.Has(setups.Bigserial) {
		sql = fmt.Sprintf("SELECT setval('outbox_id_seq', last_value + %d) FROM outbox_id_seq", 100+len(r.events))
	}
	if len(r.where(func(e *event) bool { return e.rolledBack })) > 0 {
		r.exec(sql)
	}
}

// rows returns the numbers of the events that have a row, be it in a partition that retention has detached.
func (r *round) rows() map[int]bool {
	const undefinedTable = "42P01"
	rows := map[int]bool{}
	for _, table := range column[string](r, "SELECT relname::text FROM pg_class WHERE relkind = 'r' AND relname LIKE 'outbox%'") {
		var numbers []int
		err := r.conn.QueryRow(r.ctx, "SELECT array_agg(n) FROM "+table).Scan(&numbers)
		if e, is := errors.AsType[*pgconn.PgError](err); !is || e.Code != undefinedTable { // retention has just dropped it
			must(err)
		}
		for _, n := range numbers {
			rows[n] = true
		}
	}
	return rows
}
