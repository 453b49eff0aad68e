package outbox_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"

	"github.com/jackc/pgx/v5"
	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/relay/relay/outbox"
)

// The order and its event commit together, or neither does.
func ExampleInsert() {
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer conn.Close(ctx)

	err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		var order int64
		err := tx.QueryRow(ctx, `INSERT INTO orders (customer) VALUES ('ann') RETURNING id`).Scan(&order)
		if err != nil {
			return err
		}
		_, err = outbox.Insert(ctx, tx, outbox.Draft{
			Topic:       "order.created",
			AggregateID: fmt.Sprint("order-", order), // not the bare number, which a customer can have, too
			Payload:     fmt.Appendf(nil, `{"order": %d}`, order),
		})
		return err
	})
	fmt.Println(err)
}

// The same with database/sql, and with any driver.
func ExampleInsertSQL() {
	ctx := context.Background()
	db, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer db.Close()

	create := func() error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }() // does nothing after the commit
		if _, err := tx.ExecContext(ctx, `INSERT INTO orders (customer) VALUES ('bob')`); err != nil {
			return err
		}
		if _, err := outbox.InsertSQL(ctx, tx, outbox.Draft{Topic: "order.created", Payload: []byte(`{"customer": "bob"}`)}); err != nil {
			return err
		}
		return tx.Commit()
	}
	fmt.Println(create())
}

// A Writer for another table, with the trace of the request in the event's headers.
func ExampleWriter() {
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer conn.Close(ctx)

	events := outbox.Writer{
		Table:       outbox.Table{Schema: "billing", Name: "events"},
		PayloadType: "bytea",
		Inject: func(_ context.Context, c outbox.Carrier) {
			// otel.GetTextMapPropagator().Inject(ctx, c)
			c.Set("traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
		},
	}
	err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		_, err := events.Insert(ctx, tx, outbox.Draft{Topic: "invoice.sent", Payload: []byte{1, 2, 3}})
		return err
	})
	fmt.Println(err)
}
