package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// recipe has the code blocks of docs/any-language.md from which a consumer is built.
type recipe struct {
	settings                             string // of the JetStream consumer
	register, deleteDead, awaitStandby   string
	begin, claim, renew, storeDead       string
	findRequest, takeRequest, endRequest string
}

func readRecipe(t *testing.T, manual page) recipe {
	t.Helper()
	return recipe{
		settings:     manual.block(t, "durable_name"),
		register:     manual.block(t, "INSERT INTO inbox_horizons (consumer)"),
		begin:        "BEGIN; " + manual.block(t, "SET LOCAL idle"),
		claim:        manual.block(t, "INSERT INTO processed_events"),
		renew:        manual.block(t, "UPDATE processed_events"),
		awaitStandby: manual.block(t, "synchronous_standby_names"),
		storeDead:    manual.block(t, "INSERT INTO inbox_dead"),
		findRequest:  manual.block(t, "SELECT event_id"),
		deleteDead:   manual.block(t, "DELETE FROM inbox_dead"),
		takeRequest:  manual.block(t, "RETURNING subject"),
		endRequest:   manual.block(t, "UPDATE inbox_dead"),
	}
}

var (
	errUnreadable = errors.New("the payload cannot be parsed")
	errNoAnswer   = errors.New("the replica cannot answer JetStream")
)

// replica is the program of docs/any-language.md. It uses nothing of package inbox, and its only SQL of its own is the effect.
type replica struct {
	recipe
	db *pgxpool.Pool
	js jetstream.JetStream

	// beforeCommit lets the test disturb a transaction that has applied the effect of a message.
	beforeCommit func(ctx context.Context, tx pgx.Tx, m jetstream.Msg) error
}

// turn is one pass of the page's loop. To keep the test short, every pass includes step 1, and waits less for a message.
func (r *replica) turn(ctx context.Context) error {
	consumer, err := r.ensureConsumer(ctx)
	if err != nil {
		return err
	}
	if consumer.CachedInfo().AckFloor.Consumer == 0 {
		if _, err := r.db.Exec(ctx, r.register); err != nil {
			return err
		}
	}
	if err := r.retryDeadLetter(ctx); err != nil {
		return err
	}
	m, err := consumer.Next(jetstream.FetchMaxWait(200 * time.Millisecond))
	if errors.Is(err, nats.ErrTimeout) {
		return nil
	}
	if err != nil {
		return err
	}
	return r.handle(ctx, m)
}

func (r *replica) ensureConsumer(ctx context.Context) (jetstream.Consumer, error) {
	consumer, err := r.js.Consumer(ctx, "OUTBOX", "shipping")
	if !errors.Is(err, jetstream.ErrConsumerNotFound) {
		return consumer, err
	}
	// The settings go to the server as they are, so that no default of the Go client can complete them.
	request := fmt.Appendf(nil, `{"stream_name": "OUTBOX", "config": %s}`, r.settings)
	response, err := r.js.Conn().RequestWithContext(ctx, "$JS.API.CONSUMER.CREATE.OUTBOX.shipping", request)
	if err != nil {
		return nil, err
	}
	consumer, err = r.js.Consumer(ctx, "OUTBOX", "shipping")
	if err != nil {
		return nil, fmt.Errorf("%w after the response %s", err, response.Data)
	}
	return consumer, nil
}

func (r *replica) handle(ctx context.Context, m jetstream.Msg) error {
	meta, err := m.Metadata()
	if err != nil {
		return err
	}
	id := m.Headers().Get("Nats-Msg-Id")
	deadLetter := func(id, reason string) error {
		err := r.once(ctx, m, id, func(tx pgx.Tx) error {
			headers := map[string][]string{}
			maps.Copy(headers, m.Headers())
			_, err := tx.Exec(ctx, r.storeDead,
				id, meta.Sequence.Stream, m.Subject(), headers, m.Data(), reason, meta.NumDelivered)
			return err
		})
		if err != nil {
			return err
		}
		return m.Ack()
	}
	if id == "" {
		return deadLetter(fmt.Sprintf("OUTBOX message %d", meta.Sequence.Stream), "no Nats-Msg-Id")
	}

	err = r.once(ctx, m, id, func(tx pgx.Tx) error {
		if err := applyEffect(ctx, tx, m.Subject(), m.Data()); err != nil {
			return err
		}
		return r.beforeCommit(ctx, tx, m)
	})
	switch {
	case err == nil:
		return m.Ack()
	case errors.Is(err, errNoAnswer):
		return err
	case errors.Is(err, errUnreadable):
		return deadLetter(id, err.Error())
	}
	return errors.Join(err, m.NakWithDelay(time.Second))
}

// once commits an event's claim, together with the effect unless the event is a duplicate.
func (r *replica) once(ctx context.Context, m jetstream.Msg, id string, effect func(pgx.Tx) error) error {
	return pgx.BeginTxFunc(ctx, r.db, pgx.TxOptions{BeginQuery: r.begin}, func(tx pgx.Tx) error {
		claimed, err := tx.Exec(ctx, r.claim, id)
		if err != nil {
			return err
		}
		if claimed.RowsAffected() == 1 {
			if _, err := tx.Exec(ctx, r.deleteDead, id); err != nil {
				return err
			}
			return effect(tx)
		}
		if _, err := tx.Exec(ctx, r.awaitStandby); err != nil {
			return err
		}
		if m.Headers().Get("Relay-Repaired") != "" {
			_, err = tx.Exec(ctx, r.renew, id)
		}
		return err
	})
}

func (r *replica) retryDeadLetter(ctx context.Context) error {
	var id string
	err := r.db.QueryRow(ctx, r.findRequest).Scan(&id)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	if err != nil {
		return err
	}
	failure := pgx.BeginTxFunc(ctx, r.db, pgx.TxOptions{BeginQuery: r.begin}, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, r.claim, id); err != nil {
			return err
		}
		var subject string
		var payload []byte
		err := tx.QueryRow(ctx, r.takeRequest, id).Scan(&subject, nil, &payload)
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		if err != nil {
			return err
		}
		return applyEffect(ctx, tx, subject, payload)
	})
	if failure == nil {
		return nil
	}
	_, err = r.db.Exec(ctx, r.endRequest, failure.Error(), id)
	return err
}

// applyEffect ships a placed order, and ignores other events.
func applyEffect(ctx context.Context, tx pgx.Tx, subject string, payload []byte) error {
	if subject != "outbox.order.placed" {
		return nil
	}
	var order struct{ ID string }
	if err := json.Unmarshal(payload, &order); err != nil {
		return errors.Join(errUnreadable, err)
	}
	_, err := tx.Exec(ctx, `INSERT INTO shipments (order_id) VALUES ($1)`, order.ID)
	return err
}
