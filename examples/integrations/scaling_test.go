package integrations

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/relaytest"
)

// Events go from the writer through a relay with partitions to two replicas.
func TestArchive(t *testing.T) {
	db, config := servers(t)
	config.Subject = "outbox.{partition:16}.{topic}"
	relaytest.Start(t, config)
	_, err := db.Exec(t.Context(), `CREATE TABLE archive (event_id text, payload bytea)`)
	check(t, err)
	nc, err := nats.Connect(config.NATS.URL)
	check(t, err)
	defer nc.Close()
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(time.Minute))
	check(t, err)
	ctx, stop := context.WithCancel(t.Context())
	var replicas sync.WaitGroup
	defer replicas.Wait()
	defer stop()
	for range 2 {
		stream, err := js.Stream(ctx, "OUTBOX")
		check(t, err)
		replicas.Go(func() {
			if err := RunArchive(ctx, stream, db); err != nil && ctx.Err() == nil {
				t.Error(err)
			}
		})
	}
	check(t, pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		_, err := Events.Insert(ctx, tx, placed(orderID(1)), placed(orderID(2)), placed(orderID(3)))
		return err
	}))
	sandbox.WaitFor(t, time.Minute, "all events are archived", func() (done bool, err error) {
		err = db.QueryRow(ctx, `SELECT count(*) = 3 FROM archive`).Scan(&done)
		return done, err
	})
}
