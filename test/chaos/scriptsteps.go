package main

import (
	"bytes"
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// The events of a script.
const (
	firstID  = "00000000-0000-4000-8000-000000000001"
	secondID = "00000000-0000-4000-8000-000000000002"
)

// commit writes events that differ only in their ids, in one transaction.
func (w *world) commit(ctx context.Context, ids ...string) error {
	return w.do(ctx, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, `INSERT INTO outbox (id, topic, payload) SELECT unnest($1::uuid[]), 'order.placed', '{}'`, ids)
		return err
	})
}

// holdFirstEvent commits events, starts a relay, and returns its first publish, which the proxy holds.
func (w *world) holdFirstEvent(ctx context.Context, m *member, ids ...string) (*nats.Msg, error) {
	var wire sandbox.NATSMessage
	held := holdNATS(m, func(msg sandbox.NATSMessage) bool {
		wire = msg
		wire.Body = bytes.Clone(msg.Body)
		return sandbox.IsPublish(msg)
	})
	if err := errors.Join(w.commit(ctx, ids...), m.start(ctx)); err != nil {
		return nil, err
	}
	if err := await(ctx, "the relay publishes", held); err != nil {
		return nil, err
	}
	header, err := nats.DecodeHeadersMsg(wire.Body[:wire.HeaderBytes])
	return &nats.Msg{Subject: wire.Subject, Reply: wire.Reply, Header: header, Data: wire.Body[wire.HeaderBytes:]}, err
}

// store publishes a message and waits for its ack.
func (w *world) store(ctx context.Context, msg *nats.Msg) (ack *jetstream.PubAck, err error) {
	err = w.withStreamWithin(ctx, sandbox.Stretch(leadLimit), func(ctx context.Context, js jetstream.JetStream, _ jetstream.Stream) error {
		ack, err = js.PublishMsg(ctx, msg)
		return err
	})
	return ack, err
}

// awaitForgotten waits until an event is stored and has left the duplicate window. Ids leave it in order, so a later message
// that can be stored twice proves that.
func (w *world) awaitForgotten(ctx context.Context) error {
	err := persist(ctx, "an event is stored", func() error {
		return w.withStream(ctx, func(ctx context.Context, _ jetstream.JetStream, stream jetstream.Stream) error {
			_, err := stream.GetMsg(ctx, 1)
			return err
		})
	})
	if err != nil {
		return err
	}
	marker, stored := foreignMessage(ownSubject), 0
	return sandbox.Until(ctx, leadLimit, "the duplicate window has passed", func() (bool, error) {
		ack, err := w.store(ctx, marker)
		if err == nil && !ack.Duplicate {
			stored++
		}
		return stored == 2, err
	})
}

func await(ctx context.Context, what string, done <-chan struct{}) error {
	return sandbox.Until(ctx, leadLimit, what, func() (bool, error) {
		select {
		case <-done:
			return true, nil
		default:
			return false, nil
		}
	})
}
