package main

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	pollEvery = 100 * time.Millisecond
	pollRows  = 500
)

// poller delivers an outbox by queries, in the order of its ordered ids. Several could run at once. It belongs to one goroutine.
type poller struct {
	*lane
	conn *pgx.Conn
}

// polled is a row that a poller has taken.
type polled struct {
	ID      string
	Payload []byte
}

// poll calls take at each tick, and again at once after a full batch, until ctx ends.
func (l *lane) poll(ctx context.Context, delivered *atomic.Int64, take func(poller, context.Context) (int, error)) (err error) {
	p := poller{lane: l}
	if p.conn, err = pgx.Connect(ctx, l.database); err != nil {
		return err
	}
	defer closing(ctx, &err, p.conn.Close)
	// Statistics that were taken without pending rows would otherwise cost a poller its index.
	if _, err := p.conn.Exec(ctx, "SET enable_seqscan = off; SET enable_bitmapscan = off; SET jit = off"); err != nil {
		return err
	}
	tick := time.NewTicker(pollEvery)
	defer tick.Stop()
	for {
		n, err := take(p, ctx)
		if err != nil {
			return err
		}
		if delivered.Add(int64(n)); n == pollRows {
			continue
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
		}
	}
}

// deletingTable keeps no row, and so needs no index by age.
const deletingTable = `DROP INDEX outbox_created_at_idx`

// deleteBatch deletes rows, and commits that once their events are stored.
func (p poller) deleteBatch(ctx context.Context) (n int, err error) {
	err = pgx.BeginFunc(ctx, p.conn, func(pgx.Tx) error {
		ids, err := p.publish(ctx, `DELETE FROM outbox WHERE id = ANY (ARRAY(SELECT id FROM outbox ORDER BY id LIMIT $1 FOR UPDATE SKIP LOCKED))`)
		n = len(ids)
		return err
	})
	return n, err
}

// leasingTable counts the rows that it already has as published.
const leasingTable = `ALTER TABLE outbox ADD leased_until timestamptz, ADD published_at timestamptz DEFAULT now();
	ALTER TABLE outbox ALTER published_at DROP DEFAULT;
	CREATE INDEX ON outbox (id) WHERE published_at IS NULL`

// leaseBatch leases rows, so that it holds no transaction while it publishes, and then marks them.
func (p poller) leaseBatch(ctx context.Context) (int, error) {
	ids, err := p.publish(ctx, `UPDATE outbox SET leased_until = now() + interval '30 s' WHERE id = ANY (ARRAY(SELECT id FROM outbox
		WHERE published_at IS NULL AND (leased_until IS NULL OR leased_until < now()) ORDER BY id LIMIT $1 FOR UPDATE SKIP LOCKED))`)
	if err == nil && len(ids) > 0 {
		_, err = p.conn.Exec(ctx, `UPDATE outbox SET published_at = now() WHERE id = ANY ($1)`, ids)
	}
	return len(ids), err
}

// publish sends the rows that a statement changes, and returns their ids when JetStream has acked all.
func (p poller) publish(ctx context.Context, statement string) (ids []string, err error) {
	rows, _ := p.conn.Query(ctx, "WITH taken AS ("+statement+" RETURNING id, payload) SELECT * FROM taken ORDER BY id", pollRows)
	batch, err := pgx.CollectRows(rows, pgx.RowToStructByPos[polled])
	if err != nil {
		return nil, err
	}
	acks := make([]jetstream.PubAckFuture, len(batch))
	for i, row := range batch {
		ids = append(ids, row.ID)
		if acks[i], err = p.js.PublishAsync(p.subject(), row.Payload, jetstream.WithMsgID(row.ID)); err != nil {
			return nil, err
		}
	}
	for _, ack := range acks {
		select {
		case <-ack.Ok():
		case err := <-ack.Err():
			return nil, err
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	return ids, nil
}
