package clients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
)

// goScript is the argument that turns the test's executable into the suite's service in Go.
const goScript = "serve-in-go"

// serveInGo is the counterpart of testdata/service.py, and returns the exit code.
func serveInGo() int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	service := inbox.Service{
		Name: os.Getenv("CONSUMER"), Stream: os.Getenv("STREAM"),
		DatabaseURL: os.Getenv("DATABASE_URL"), NATSURL: os.Getenv("NATS_URL"),
		Handlers: inbox.Handlers{}, ConfigureConsumer: handOverSoon,
	}
	for subject := range strings.FieldsSeq(os.Getenv("SUBJECTS")) {
		service.Handlers[subject] = handleInGo
	}
	service.Config.Attempts, _ = strconv.Atoi(os.Getenv("ATTEMPTS")) // unset: the default
	service.Config.Timeout, _ = time.ParseDuration(os.Getenv("TIMEOUT") + "s")
	if err := inbox.Serve(ctx, service); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

func handOverSoon(c *jetstream.ConsumerConfig) {
	c.AckWait = 5 * time.Second
	c.PinnedTTL = 5 * time.Second
}

func handleInGo(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	if _, err := tx.Exec(ctx, `INSERT INTO effects (id) VALUES ($1)`, m.ID); err != nil {
		return err
	}
	if os.Getenv("CURED") != "" {
		return nil
	}
	switch strings.Trim(string(m.Data), `"`) {
	case "fails":
		return errors.New("no stock")
	case "is permanent":
		return inbox.ErrPermanent
	case "waits at the gate":
		_, err := tx.Exec(ctx, `SELECT pg_advisory_xact_lock(1)`)
		return err
	case "hangs":
		<-ctx.Done()
		return ctx.Err()
	case "dies":
		return syscall.Kill(os.Getpid(), syscall.SIGKILL)
	}
	return nil
}
