package main

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/inbox"
)

// measureEffects measures verify with and without the consumer's records, for the first size of --rows and a tenth of it.
func measureEffects(ctx context.Context, s *servers, cfg config) (*table, error) {
	t := &table{
		Caption: "Small rows that relay has delivered and one consumer has handled.",
		columns: []column{{"seconds", 1}, {"CPU seconds", 1}, {"peak MiB", 0}},
	}
	for _, cfg.events = range []int{cfg.sizes[0] / 10, cfg.sizes[0]} {
		err := withDelivered(ctx, s, cfg, setup{label: "effects"}, func(l *lane) error {
			verify := func(label, key string, args ...string) func() error {
				return func() error {
					return l.command(ctx, t, fmt.Sprintf("%s, %d events", label, cfg.events), fmt.Sprintf(`"%s": %d,`, key, cfg.events), args)
				}
			}
			return inOrder(
				func() error { return l.handleAll(ctx, cfg.events) },
				verify("`verify`", "stored", "verify"),
				verify("`verify --inbox-url`", "handled", "verify", "--inbox-url", l.database),
			)
		})
		if err != nil {
			return nil, err
		}
	}
	return t, nil
}

// handleAll runs a consumer until it has recorded so many events.
func (l *lane) handleAll(ctx context.Context, events int) error {
	pool, err := pgxpool.New(ctx, l.database)
	if err != nil {
		return err
	}
	defer pool.Close()
	if _, err := pool.Exec(ctx, inbox.DDL()); err != nil {
		return err
	}
	consumer, err := l.into.CreateConsumer(ctx, inbox.ConsumerConfig("bench"))
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var handled atomic.Int64
	return inbox.Run(ctx, inbox.Config{
		Consumer: consumer, DB: pool, Name: "bench", Concurrency: 2, Batch: 500, Log: slog.New(slog.DiscardHandler),
		HandleBatch: func(context.Context, pgx.Tx, []inbox.Message) error { return nil },
		Observe: func(_ inbox.Message, o inbox.Outcome) {
			if o == inbox.Handled && handled.Add(1) == int64(events) {
				stop()
			}
		},
	})
}
