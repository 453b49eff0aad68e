package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/examples/orders/shipping"
	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
)

const ackWait = time.Second // until JetStream delivers an unacked message again

// ship runs the shipping service in a child process of the demo.
func ship(databaseURL, natsURL string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		return err
	}
	defer pool.Close()
	nc, err := nats.Connect(natsURL, nats.MaxReconnects(-1), nats.Timeout(natsLimit))
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(natsLimit))
	if err != nil {
		return err
	}
	consumer, err := js.Consumer(ctx, streamName, shipping.Name)
	if err != nil {
		return err
	}
	return shipping.Consume(ctx, pool, consumer)
}

// consumer runs the shipping service and kills it once, between a commit and the ack.
type consumer struct {
	world    *world
	database string // URL
	durable  jetstream.Consumer
	dieAt    int    // the service is killed before it sends this ack, counted from 1
	died     func() // called after the kill
}

func newConsumer(ctx context.Context, w *world, dieAt int, died func()) (*consumer, error) {
	cfg := inbox.ConsumerConfig(shipping.Name)
	cfg.AckWait, cfg.PinnedTTL, cfg.MaxAckPending = ackWait, 2*ackWait, 100
	durable, err := w.stream.CreateConsumer(ctx, cfg)
	if err != nil {
		return nil, fmt.Errorf("create the consumer: %w", err)
	}
	url := w.via(w.pg.Addr()) + "&target_session_attrs=read-write"
	return &consumer{world: w, database: url, durable: durable, dieAt: dieAt, died: died}, nil
}

// run runs the service until ctx ends: first the instance that is killed, then its successor.
func (c *consumer) run(ctx context.Context) error {
	acks := 0
	hook, held := sandbox.HoldFirst(func(m sandbox.NATSMessage) bool {
		if m.ToServer && strings.HasPrefix(m.Subject, "$JS.ACK.") && string(m.Body) == "+ACK" {
			acks++
		}
		return acks >= c.dieAt
	})
	c.world.shippingProxy.OnNATS(hook)
	first, err := c.start(ctx)
	if err != nil {
		return err
	}
	select {
	case <-held:
	case <-first.Done():
		return endedByItself("the shipping service", first)
	case <-ctx.Done():
		return first.Close()
	}
	err = first.Kill()
	c.world.shippingProxy.OnNATS(nil)
	c.world.shippingProxy.Cut() // drops the ack that the proxy holds
	c.died()
	if err = errors.Join(err, first.Close()); err != nil {
		return err
	}
	second, err := c.start(ctx)
	if err != nil {
		return err
	}
	select {
	case <-second.Done():
		return endedByItself("the shipping service", second)
	case <-ctx.Done():
		return second.Close()
	}
}

func (c *consumer) start(ctx context.Context) (*sandbox.Process, error) {
	natsURL := strings.Replace(c.world.nats.URL(), c.world.nats.Addr(), c.world.shippingProxy.Addr(), 1)
	return sandbox.StartProcess(ctx, sandbox.ProcessConfig{
		Args: []string{c.database, natsURL}, Env: []string{childEnv + "=" + childShipping},
	})
}

// state returns the number of deliveries so far, and whether JetStream has nothing left for the consumer.
func (c *consumer) state(ctx context.Context) (delivered int, idle bool, err error) {
	info, err := c.durable.Info(ctx)
	if err != nil {
		return 0, false, fmt.Errorf("read the state of the consumer: %w", err)
	}
	return int(info.Delivered.Consumer), info.NumPending == 0 && info.NumAckPending == 0, nil
}

// shipped counts the shipments that the service has made.
func (c *consumer) shipped(ctx context.Context) (n int, err error) {
	err = c.world.admin.QueryRow(ctx, "SELECT count(*) FROM shipments").Scan(&n)
	return n, err
}

// runShipping is the main function of the child process.
func runShipping(args []string) int {
	if len(args) != 2 {
		return exitUsage
	}
	if err := ship(args[0], args[1]); err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "shipping:", err)
		return exitFailed
	}
	return exitOK
}
