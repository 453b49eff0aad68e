package inbox

import (
	"context"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// mortal is a variable that turns this program into a consumer which an event kills. Its value is the consumer's name.
const mortal = "INBOX_TEST_MORTAL"

func consumeAndDie(name string) int {
	ctx := context.Background()
	fail := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	fail(err)
	nc, err := nats.Connect(os.Getenv("NATS_URL"))
	fail(err)
	js, err := jetstream.New(nc)
	fail(err)
	consumer, err := js.Consumer(ctx, name, name)
	fail(err)
	fail(Run(ctx, Config{Consumer: consumer, DB: pool, Name: name, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if _, err := tx.Exec(ctx, `SELECT pg_sleep($1)`, map[bool]float64{true: 0.1, false: 0.3}[msg.ID == "e3"]); err != nil {
			return err
		}
		if msg.ID == "e3" { // while the others are in the middle
			fail(syscall.Kill(os.Getpid(), syscall.SIGKILL))
		}
		return effect(ctx, tx, msg)
	}}))
	return 0
}

// An event that ends each process which handles it is dead after a few of them. The events that were in work beside it have
// their effect.
func TestRunEventThatKills(t *testing.T) {
	t.Parallel()
	m := openMarket(t, quick, func(c *jetstream.ConsumerConfig) { c.AckWait = time.Second })
	const events = 12
	m.publishMany(events, events)
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	if err != nil {
		t.Fatal(err)
	}
	deaths := 0
	for done := false; !done; {
		p, err := sandbox.StartProcess(t.Context(), sandbox.ProcessConfig{
			Env: []string{mortal + "=" + m.name, "DATABASE_URL=" + m.url, "NATS_URL=" + m.nc.ConnectedUrl()},
		})
		if err != nil {
			t.Fatal(err)
		}
		sandbox.WaitFor(t, limit, "the process dies, or everything is acked", func() (bool, error) {
			info, err := consumer.Info(t.Context())
			done = err == nil && info.AckFloor.Stream == events
			return done || !p.Running(), err
		})
		if !done {
			if deaths++; deaths > suspicious+deadly {
				t.Fatalf("%d processes have ended:\n%s", deaths, p.Tail())
			}
		}
		if err := p.Close(); err != nil {
			t.Fatal(err)
		}
	}
	got := m.effects("")
	if slices.Contains(got, "e3") || len(got) != events-1 {
		t.Errorf("effects of %v", got)
	}
	if dead := m.dead(); len(dead) != 1 || dead[0].ID != "e3" || !strings.Contains(dead[0].Reason, "process has ended") {
		t.Errorf("dead: %+v", dead)
	}
	// A redelivery to a slow process brings the suspicion forward.
	if most := suspicious - 1 + deadly; deaths < deadly || deaths > most {
		t.Errorf("%d processes have ended, want %d to %d", deaths, deadly, most)
	}
}
