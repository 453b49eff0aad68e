package orders

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/outbox"
)

// Simulate stands in for customers: until ctx ends, it adds an item to one of 20 orders ten times a second.
func Simulate(ctx context.Context, databaseURL string) error {
	db, err := pgx.Connect(ctx, databaseURL)
	if err != nil {
		return err
	}
	// A stop lets the current transaction finish.
	work := context.WithoutCancel(ctx)
	defer func() { _ = db.Close(work) }()

	ticker := time.NewTicker(100 * time.Millisecond)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		item := Item{Order: 1 + rand.Int64N(20), Cents: 1 + rand.Int64N(1000)}
		headers := outbox.Carrier{"Correlation-Id": uuid.NewString()}
		err := pgx.BeginFunc(work, db, func(tx pgx.Tx) error { return Add(work, tx, item, headers) })
		if err != nil {
			return err
		}
	}
}
