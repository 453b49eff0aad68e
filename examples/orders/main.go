// Command orders has two small services that share nothing but events: one takes orders, the other ships
// them. relay delivers the events.
//
//	export DATABASE_URL=postgres://... NATS_URL=nats://...
//	relay setup && relay run
//	go run ./examples/orders tables     creates the tables; run it once
//	go run ./examples/orders order      takes orders: POST /orders and DELETE /orders/{id} on LISTEN (127.0.0.1:8080)
//	go run ./examples/orders ship       ships them
//
// order.py, shipping.py, order.mts and shipping.mts are a producer and a consumer in Python and in TypeScript.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/examples/orders/order"
	"github.com/relay/relay/examples/orders/shipping"
	"github.com/relay/relay/inbox"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "orders:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	commands := map[string]func(context.Context) error{"tables": withPool(tables), "order": withPool(takeOrders), "ship": ship}
	if len(args) != 1 || commands[args[0]] == nil {
		return errors.New("choose one of tables, order and ship, for example: go run ./examples/orders order")
	}
	return commands[args[0]](ctx)
}

func withPool(command func(context.Context, *pgxpool.Pool) error) func(context.Context) error {
	return func(ctx context.Context) error {
		pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
		if err != nil {
			return err
		}
		defer pool.Close()
		return command(ctx, pool)
	}
}

// tables creates the tables of both services and of the inbox. The outbox table comes from relay setup.
func tables(ctx context.Context, pool *pgxpool.Pool) error {
	_, err := pool.Exec(ctx, order.Tables+";"+shipping.Tables+";"+inbox.DDL())
	return err
}

func takeOrders(ctx context.Context, pool *pgxpool.Pool) error {
	orders := &order.Service{DB: pool, Log: slog.New(slog.NewTextHandler(os.Stderr, nil))}
	server := &http.Server{Addr: env("LISTEN", "127.0.0.1:8080"), Handler: orders.Handler(), ReadHeaderTimeout: 5 * time.Second}
	stopped := make(chan error, 1)
	unhook := context.AfterFunc(ctx, func() {
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
		defer cancel()
		stopped <- server.Shutdown(last)
	})
	defer unhook()
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return <-stopped
}

func ship(ctx context.Context) error {
	const fromEnvironment = "postgres://" // PGHOST and the other variables of libpq
	return shipping.Serve(ctx, env("DATABASE_URL", fromEnvironment), env("NATS_URL", nats.DefaultURL), env("STREAM", "OUTBOX"))
}

func env(name, def string) string { return cmp.Or(os.Getenv(name), def) }
