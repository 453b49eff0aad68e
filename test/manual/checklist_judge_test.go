package manual

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// aftermath is what a procedure's page tells its reader to expect. The zero value is no trace at all.
type aftermath struct {
	warnings   []string // the codes of doctor's warnings
	rolledBack bool     // the database has lost commits, whose events stay in the stream
	late       bool     // repaired events can follow newer ones
}

// judge lets the shop work a little longer, and then checks that:
//   - no insert has failed, or waited long for a lock;
//   - each event that the database has committed and kept is stored once, and has one effect;
//   - relay's own checks agree;
//   - the owner can dump and alter its table, and the application can write events but not read them.
//
// The relays, the consumer and the writers must be running, and they go on afterwards.
func (p *production) judge(want aftermath) {
	p.t.Helper()
	p.more(20) // doctor examines so many of the last messages
	p.stopWriters()
	defer p.startWriters()
	p.noInsertHasFailed()

	orders := p.column(p.app, "SELECT id::text FROM orders")
	if placed := int(p.placed.Load()); len(orders) < placed && !want.rolledBack {
		p.t.Errorf("the database has %d of %d committed orders", len(orders), placed)
	}
	p.eachOnce("the stream", orders, want, func() (ids []string) {
		for _, order := range p.storedOrders() {
			ids = append(ids, order.ID)
		}
		return ids
	})
	effects := want
	if p.choices.oneCluster {
		effects.rolledBack = false // the effects went back with their orders, and nothing may repeat them
	}
	p.eachOnce("the consumer", orders, effects, p.shipments)
	if !want.late {
		p.inCommitOrder()
	}

	p.setDuplicateWindow(2 * time.Minute) // as setup has created it
	p.comesToSucceed("relay status")
	p.comesToSucceed(`relay verify --wait=0s --inbox-url "` + p.inboxURL + `"`)
	sandbox.WaitFor(p.t, harness.Limit, fmt.Sprintf("doctor warns of %v", want.warnings), func() (bool, error) {
		got := p.warnings()
		return slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want.warnings))), fmt.Errorf("it warns of %v", got)
	})
	p.ownerKeepsControl()
	p.ormSavesEvents()
	p.eventsStayHidden()
}

// eachOnce waits until a place has all orders, and then checks that it has none twice, and no others.
func (p *production) eachOnce(place string, orders []string, want aftermath, read func() []string) {
	p.t.Helper()
	var times map[string]int
	sandbox.WaitFor(p.t, harness.Limit, place+" has every event", func() (bool, error) {
		times = map[string]int{}
		for _, id := range read() {
			times[id]++
		}
		missing := slices.DeleteFunc(slices.Clone(orders), func(id string) bool { return times[id] > 0 })
		return len(missing) == 0, fmt.Errorf("%d of %d are missing", len(missing), len(orders))
	})
	duplicates := 0
	for _, n := range times {
		duplicates += n - 1
	}
	if duplicates > 0 {
		p.t.Errorf("%s has %d duplicates among %d events", place, duplicates, len(orders))
	}
	if others := len(times) - len(orders); (others > 0) != want.rolledBack {
		p.t.Errorf("%s has %d events without an order; rolled back: %t", place, others, want.rolledBack)
	}
}

// shipments returns the order of each of the consumer's effects.
func (p *production) shipments() []string {
	p.t.Helper()
	return p.column(p.inbox, "SELECT order_id::text FROM shipments")
}

func (p *production) inCommitOrder() {
	p.t.Helper()
	last := map[int]int64{}
	for _, order := range p.storedOrders() {
		if order.Number < last[order.Writer] {
			p.t.Errorf("the stream has order %d of writer %d after its order %d", order.Number, order.Writer, last[order.Writer])
			return
		}
		last[order.Writer] = order.Number
	}
}

// storedOrders reads the shop's events from the stream.
func (p *production) storedOrders() (orders []shopOrder) {
	p.t.Helper()
	for _, m := range harness.Messages(p.t, p.stream()) {
		if m.Subject == "outbox.order.placed" {
			var order shopOrder
			p.must(json.Unmarshal([]byte(m.Body), &order))
			orders = append(orders, order)
		}
	}
	return orders
}

// comesToSucceed repeats a command that only reads, since the leader learns of a change within seconds.
// Its output must also have the texts.
func (p *production) comesToSucceed(line string, texts ...string) {
	p.t.Helper()
	sandbox.WaitFor(p.t, harness.Limit, line+" exits with 0", func() (bool, error) {
		code, output := p.run(line)
		lacking := slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(output, text) })
		return code == 0 && !lacking, nil
	})
}

// ownerKeepsControl checks the privileges that pg_dump needs, since a downloaded server lacks the program, and alters the outbox.
func (p *production) ownerKeepsControl() {
	p.t.Helper()
	unreadable := p.column(p.owner, `SELECT c.oid::regclass::text FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
		WHERE relkind IN ('r', 'p', 'S') AND nspname NOT IN ('pg_catalog', 'information_schema') AND relpersistence <> 't'
			AND NOT (has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT'))`)
	if len(unreadable) > 0 {
		p.t.Errorf("the owner cannot dump %v", unreadable)
	}
	p.asOwner("BEGIN; ALTER TABLE outbox ADD COLUMN migrated int; ROLLBACK")
}

func (p *production) column(pool *pgxpool.Pool, query string) []string {
	p.t.Helper()
	rows, _ := pool.Query(p.t.Context(), query)
	values, err := pgx.CollectRows(rows, pgx.RowTo[string])
	p.must(err)
	return values
}
