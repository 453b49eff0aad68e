// Command services has three services, each with a database of its own. README.md sets them up.
//
//	services orders     adds an item to a random order ten times a second, and emits an event for each item
//	services payments   charges each item, and emits a follow-up event
//	services overview   keeps a read model from the events of both
//
// A service reads APP_DATABASE_URL and APP_NATS_URL, which its file of variables sets.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/relay/relay/examples/services/orders"
	"github.com/relay/relay/examples/services/overview"
	"github.com/relay/relay/examples/services/payments"
)

var errUsage = errors.New("choose one of orders, payments and overview, for example: services orders")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "services:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) != 1 {
		return errUsage
	}
	name := args[0]
	// With another service's variables, a service would work in that service's database.
	if os.Getenv("SERVICE") != name {
		return fmt.Errorf("first load the service's variables: . ./%s.env", name)
	}
	databaseURL := os.Getenv("APP_DATABASE_URL")
	natsURL := os.Getenv("APP_NATS_URL")
	switch name {
	case "orders":
		return orders.Simulate(ctx, databaseURL)
	case "payments":
		return payments.Serve(ctx, databaseURL, natsURL)
	case "overview":
		return overview.Serve(ctx, databaseURL, natsURL)
	}
	return errUsage
}
