package integrations

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
)

// Archive writes a whole batch with one statement.
func Archive(ctx context.Context, tx pgx.Tx, batch []inbox.Message) error {
	ids, payloads := make([]string, len(batch)), make([][]byte, len(batch))
	for i, m := range batch {
		ids[i], payloads[i] = m.ID, m.Data
	}
	_, err := tx.Exec(ctx, `INSERT INTO archive SELECT * FROM unnest($1::text[], $2::bytea[])`, ids, payloads)
	return err
}

// RunArchive is one replica of a service whose replicas share the partitions.
func RunArchive(ctx context.Context, stream jetstream.Stream, db *pgxpool.Pool) error {
	partitions, err := inbox.CreatePartitions(ctx, stream, inbox.ConsumerConfig("archive"), "outbox.{partition:16}.{topic}")
	if err != nil {
		return err
	}
	return inbox.Run(ctx, inbox.Config{Partitions: partitions, Stream: stream, DB: db, Name: "archive", HandleBatch: Archive})
}
