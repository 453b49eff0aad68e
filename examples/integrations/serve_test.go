package integrations

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/relaytest"
)

func TestServe(t *testing.T) {
	db, config := servers(t)
	relaytest.Start(t, config)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- Serve(ctx, config.DatabaseURL, config.NATS.URL) }()
	check(t, pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error { return Place(ctx, tx, "ann") }))
	sandbox.WaitFor(t, time.Minute, "the order is shipped", func() (bool, error) { return count(t, db, "shipments") == 1, nil })
	stop()
	check(t, <-ended)
}
