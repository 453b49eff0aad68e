package integrations

import (
	"errors"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/relaytest"
)

// Each way to write publishes what commits, and nothing after a rollback or outside a transaction.
func TestWriters(t *testing.T) {
	db, config := servers(t)
	relay, ctx, rollback := relaytest.Start(t, config), t.Context(), errors.New("rollback")
	refused := func(_ []string, err error) {
		t.Helper()
		if !errors.Is(err, outbox.ErrNoTransaction) {
			t.Errorf("outside a transaction: %v", err)
		}
	}
	pool := stdlib.OpenDBFromPool(db)
	defer pool.Close()
	var want []string
	for _, prepare := range []bool{false, true} {
		orm, err := gorm.Open(postgres.New(postgres.Config{Conn: pool}), &gorm.Config{PrepareStmt: prepare})
		check(t, err)
		check(t, PlaceWithGORM(ctx, orm, &Order{ID: orderID(len(want) + 1), Customer: "ann"}))
		want = append(want, "order-"+orderID(len(want)+1))
		err = orm.Transaction(func(tx *gorm.DB) error {
			check(t, PlaceWithGORM(t.Context(), tx, &Order{ID: orderID(9), Customer: "bob"}))
			relaytest.RequireEvent(t, tx.Statement.ConnPool, "order.placed")
			return rollback
		})
		if !errors.Is(err, rollback) {
			t.Error(err)
		}
		refused(outbox.InsertTx(ctx, orm.Statement.ConnPool, placed(orderID(0))))
		refused(outbox.InsertTx(ctx, orm, placed(orderID(0))))
	}

	queries := &Queries{db}
	refused(queries.Emit(ctx, placed(orderID(0))))
	check(t, pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		_, err := queries.WithTx(tx).Emit(ctx, placed(orderID(7)))
		return err
	}))

	_, err := db.Exec(ctx, snippets(t, "producing.md", "sql")[0])
	check(t, err)

	want = append(want, "order-"+orderID(7), "order-0b7e2c1e-5d0a-4c57-9a53-6c1f1f0c8a11")
	var got []string
	for _, m := range relay.Published(t) {
		got = append(got, m.AggregateID)
	}
	if n := count(t, db, "orders"); n != 3 || !slices.Equal(got, want) {
		t.Errorf("%d orders, events of %v", n, got)
	}
}

func TestBinaryPayloads(t *testing.T) {
	db, config := servers(t)
	ddl, err := outbox.DDL(outbox.Table{Schema: "public", Name: "outbox"}, outbox.DDLOptions{PayloadType: "bytea"})
	check(t, err)
	_, err = db.Exec(t.Context(), ddl)
	check(t, err)
	relay := relaytest.Start(t, config)
	want := []string{"\x08\xff\x00\\\\", ""}
	check(t, pgx.BeginFunc(t.Context(), db, func(tx pgx.Tx) error {
		check(t, PlaceBinary(t.Context(), tx, []byte(want[0])))
		return PlaceBinary(t.Context(), tx, nil)
	}))
	var got []string
	for _, m := range relay.Published(t) {
		got = append(got, string(m.Data))
	}
	if !slices.Equal(got, want) {
		t.Errorf("published %q, want %q", got, want)
	}
}

func TestDebeziumTable(t *testing.T) {
	db, config := servers(t)
	_, err := db.Exec(t.Context(), `CREATE TABLE outboxevent (
		id uuid PRIMARY KEY, aggregatetype varchar(255) NOT NULL, aggregateid varchar(255), type varchar(255) NOT NULL, payload jsonb)`)
	check(t, err)
	config.Tables, config.Layout, config.Headers = []string{"outboxevent"}, "debezium", []string{"Type={type}"}
	relay := relaytest.Start(t, config)
	check(t, pgx.BeginFunc(t.Context(), db, func(tx pgx.Tx) error { return PlaceInDebeziumTable(t.Context(), tx, []byte("{}")) }))
	if got := relay.Published(t); len(got) != 1 || got[0].Subject != "outbox.event.order" || got[0].Header.Get("Type") != "Placed" {
		t.Errorf("%+v", got)
	}
}
