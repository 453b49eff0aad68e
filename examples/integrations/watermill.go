package integrations

import (
	"context"
	"errors"

	"github.com/ThreeDotsLabs/watermill"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/outbox"
)

// WatermillSubscriber subscribes to relay's stream without declaring it. One message in flight keeps the order.
func WatermillSubscriber(url string, log watermill.LoggerAdapter) (*wmnats.Subscriber, error) {
	return wmnats.NewSubscriber(wmnats.SubscriberConfig{URL: url, JetStream: wmnats.JetStreamConfig{
		DurablePrefix: "shipping",
		SubscribeOptions: []nats.SubOpt{
			nats.BindStream("OUTBOX"), // a search by subject would need the permission for $JS.API.STREAM.NAMES
			nats.DeliverAll(), nats.AckExplicit(), nats.ManualAck(), nats.MaxAckPending(1),
		},
	}}, log)
}

const renewID = `UPDATE processed_events SET processed_at = now() WHERE consumer = 'shipping' AND event_id = $1`

// WatermillHandler ships each order once. Watermill hides Nats-Msg-Id, and leaves the message's UUID empty.
func WatermillHandler(db *pgxpool.Pool) message.NoPublishHandlerFunc {
	return func(m *message.Message) error {
		id := m.Metadata.Get(outbox.HeaderID)
		if id == "" {
			return errors.New("the message has no Relay-Id")
		}
		return pgx.BeginFunc(m.Context(), db, func(tx pgx.Tx) error {
			first, err := inbox.Once(m.Context(), tx, "shipping", id, func(ctx context.Context, tx pgx.Tx) error {
				return Ship(ctx, tx, inbox.Message{Data: m.Payload})
			})
			if err != nil || first {
				return err
			}
			if m.Metadata.Get(outbox.HeaderRepaired) != "" { // the id must outlive a repair's copy, too
				_, err = tx.Exec(m.Context(), renewID, id)
			}
			return err
		})
	}
}
