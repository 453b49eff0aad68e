package integrations

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/outbox"
)

// Schema creates the tables of the examples.
const Schema = `CREATE TABLE orders (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), customer text NOT NULL);
CREATE TABLE shipments (order_id uuid NOT NULL);`

// Order is a row of orders.
type Order struct {
	ID       string
	Customer string
}

func placed(id string) outbox.Draft {
	aggregate := "order-" + id
	return outbox.Draft{Topic: "order.placed", AggregateID: aggregate, Payload: fmt.Appendf(nil, `{"id": %q}`, id)}
}

// Place writes an order and its event with pgx.
func Place(ctx context.Context, tx pgx.Tx, customer string) error {
	var id string
	if err := tx.QueryRow(ctx, `INSERT INTO orders (customer) VALUES ($1) RETURNING id`, customer).Scan(&id); err != nil {
		return err
	}
	_, err := outbox.Insert(ctx, tx, placed(id))
	return err
}

// PlaceInDebeziumTable writes an event into a table with other columns.
func PlaceInDebeziumTable(ctx context.Context, tx pgx.Tx, payload []byte) error {
	w := outbox.Writer{Table: outbox.Table{Name: "outboxevent"}, Layout: outbox.DebeziumLayout()}
	_, err := w.Insert(ctx, tx, outbox.Draft{Topic: "order", Payload: payload, Columns: map[string]any{"type": "Placed"}})
	return err
}

// Binary writes events into a table whose payload column has the type bytea.
var Binary = outbox.Writer{PayloadType: "bytea"}

// PlaceBinary writes an event with a binary payload, such as a Protobuf message.
func PlaceBinary(ctx context.Context, tx pgx.Tx, encoded []byte) error {
	_, err := Binary.Insert(ctx, tx, outbox.Draft{Topic: "order.placed", Payload: encoded})
	return err
}

// Ship handles an event.
func Ship(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	var order Order
	if err := json.Unmarshal(m.Data, &order); err != nil {
		return errors.Join(err, inbox.ErrPermanent)
	}
	_, err := tx.Exec(ctx, `INSERT INTO shipments (order_id) VALUES ($1)`, order.ID)
	return err
}

// Consume ships orders until ctx ends, in the trace of their writer. observe may be nil; see [Metrics].
func Consume(ctx context.Context, js jetstream.JetStream, db inbox.DB, observe func(inbox.Message, inbox.Outcome)) error {
	stream, err := js.Stream(ctx, "OUTBOX")
	if err != nil {
		return err
	}
	// An existing consumer keeps its settings. If each replica updated them, an old one would restore its filter during
	// a rollout, and JetStream would skip the events of a new subject for good.
	consumer, err := stream.Consumer(ctx, "shipping")
	if errors.Is(err, jetstream.ErrConsumerNotFound) {
		config := inbox.ConsumerConfig("shipping")
		config.FilterSubject = "outbox.order.placed"
		consumer, err = stream.CreateConsumer(ctx, config)
	}
	if err != nil {
		return err
	}
	return inbox.Run(ctx, inbox.Config{Stream: stream, Consumer: consumer, DB: db, Name: "shipping", Handle: Traced(Ship), Observe: observe})
}

// Prune deletes the ids that cannot be redelivered with the ages of the production checklist. Call it daily.
func Prune(ctx context.Context, stream jetstream.Stream, consumer jetstream.Consumer, db inbox.DB) error {
	_, err := inbox.Prune(ctx, inbox.PruneConfig{Stream: stream, Consumer: consumer, DB: db, Name: "shipping", OlderThan: 11 * 24 * time.Hour})
	return err
}
