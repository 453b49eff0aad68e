package environment

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A power loss takes the stream's last four messages, and spares the consumer's position. Before NATS 2.14 the consumer
// then skips the new events that get those sequences. verify finds them, and redeliver gives them their effects.
func TestConsumerAheadOfItsStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, binary := range append(sandbox.NATSBinaries(), "") {
		t.Run(sandbox.NATSName(binary), func(t *testing.T) {
			t.Parallel()
			store := t.TempDir()
			broker, err := sandbox.StartNATSProcess(t.Context(), sandbox.NATSConfig{Binary: binary, StoreDir: store})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { broker.Close() })
			s := fixture.NewScene(t, harness.Config{NATSURL: broker.URL(), NATSAddr: broker.Addr()})
			skipped := 4
			if s.NC.ConnectedServerVersion() >= "2.14" {
				skipped = 0
			}
			messages := filepath.Join(store, "jetstream", "$G", "streams", s.StreamName, "msgs")
			synced := filepath.Join(t.TempDir(), "msgs")

			deliverAndHandle(s, 3)
			whileStopped(s, broker, func() { s.Must(os.CopyFS(synced, os.DirFS(messages))) })
			deliverAndHandle(s, 4)
			awaitPositionOnDisk(s, filepath.Join(messages, "..", "obs", "shipping", "o.dat"))
			whileStopped(s, broker, func() {
				s.Must(os.RemoveAll(messages))
				s.Must(os.CopyFS(messages, os.DirFS(synced)))
			})
			deliverAndHandle(s, 6)
			if got, want := s.Text(`SELECT count(*) FROM processed_events`), fmt.Sprint(s.Written-skipped); got != want {
				t.Fatalf("the consumer has handled %s events, want %s", got, want)
			}

			report := harness.Answer(s.World, "verify", "--json", "--inbox-url", s.Database)
			harness.Says(t, "verify", strings.Join(strings.Fields(report), ""), fmt.Sprintf(`"lost":%d,`, skipped))
			if code, output := redeliver(s); code != 0 {
				t.Fatalf("redeliver: exit %d\n%s", code, output)
			}
			defer serve(s)()
			s.Await(`NOT EXISTS (SELECT FROM inbox_dead) AND (SELECT count(*) FROM processed_events) = $1`, s.Written)
		})
	}
}

// redeliver reads a lost event a second time, for its payload. It must not hand the consumer whatever has that sequence
// by then, and count the lost event as redelivered.
func TestRewindDuringRedeliverCopiesNoOtherEvent(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	deliverAndHandle(s, 3)
	s.Exec(`DELETE FROM processed_events WHERE event_id = $1`, fixture.EventID(2))
	s.RewindAtRead(2)

	code, output := redeliver(s)
	if dead := s.Text(`SELECT count(*) FROM inbox_dead`); code != 1 || dead != "0" {
		t.Fatalf("redeliver: exit %d with %s copies, want 1 with none\n%s", code, dead, output)
	}
	harness.Says(t, "redeliver", output, "has gone back")
}

// serve runs the service "shipping" on the scene's database. It has one event in flight, as NATS 2.10 requires.
func serve(s *fixture.Scene) (stop func()) {
	service := inbox.Service{
		Name: "shipping", Stream: s.StreamName, DatabaseURL: s.Database, NATSURL: s.NC.Opts.Servers[0],
		Handle:            func(context.Context, pgx.Tx, inbox.Message) error { return nil },
		ConfigureConsumer: func(c *jetstream.ConsumerConfig) { c.MaxAckPending = 1 },
		Config:            inbox.Config{Log: sandbox.Logger(s.T)},
	}
	ctx, cancel := context.WithCancel(s.T.Context())
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := inbox.Serve(ctx, service); err != nil {
			s.T.Error(err)
		}
	})
	return func() {
		cancel()
		serving.Wait()
	}
}

// deliverAndHandle delivers n events, and runs the service until it has acked the last one. Nothing runs afterwards.
func deliverAndHandle(s *fixture.Scene, n int) {
	s.T.Helper()
	s.Deliver(n)
	s.Stop()
	defer serve(s)()
	s.AwaitAcks()
}

// awaitPositionOnDisk waits until a consumer's state file has the last event as its ack floor. The server writes that
// file in the background, and NATS 2.10 does not wait for a write that is under way when it stops.
func awaitPositionOnDisk(s *fixture.Scene, path string) {
	s.T.Helper()
	const ackFloorAt = 3 // after a magic number, a version and the consumer's own sequence; below 128, each takes one byte
	sandbox.WaitFor(s.T, harness.Limit, "the consumer's position is on disk", func() (bool, error) {
		state, err := os.ReadFile(path)
		return len(state) > ackFloorAt && int(state[ackFloorAt]) == s.Written, err
	})
}

func whileStopped(s *fixture.Scene, broker *sandbox.NATSProcess, do func()) {
	s.T.Helper()
	s.Must(broker.Stop(s.T.Context()))
	do()
	s.Must(broker.Start(s.T.Context()))
	s.Stream() // waits until the broker answers the test, too
}

// redeliver runs relay inbox redeliver for the service, and returns its exit code and all that it prints.
func redeliver(s *fixture.Scene) (code int, output string) {
	var printed bytes.Buffer
	code = app.Run(s.Context(), []string{
		"relay", "inbox", "redeliver", "--consumer=shipping", "--pruned-before=never", "--inbox-url", s.Database,
		"--nats-url", "nats://" + s.NATSProxy.Addr(), "--stream", s.StreamName,
	}, &printed, &printed, nil)
	return code, printed.String()
}
