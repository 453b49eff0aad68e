package compose_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

const (
	commandLimit = 10 * time.Minute // the first up pulls three images and compiles the relay

	insertEvent = `INSERT INTO outbox (topic, payload) VALUES ('order.created', '{}')`
	tableIDs    = `SELECT id FROM outbox ORDER BY created_at` // one session writes at a time, so this is the commit order
)

// stack is docker-compose.yml under an engine. It shares no name, port or image with a developer's own trial.
type stack struct {
	env []string
}

// newStack starts nothing yet. The end of the test removes the containers, the network, the volumes and relay's image.
func newStack(t *testing.T, host string) stack {
	t.Helper()
	// go test does not see what Docker reads, and would take the result from its cache after a change.
	sources(t)
	dockerfile(t)

	name := sandbox.Name(t)
	image := "relay-test:" + name
	override := "services:\n"
	for _, service := range relays(t, load(t, nil)) {
		override += fmt.Sprintf("  %s: {image: %q}\n", service.Name, image)
	}
	overrideFile := filepath.Join(t.TempDir(), "override.yml")
	if err := os.WriteFile(overrideFile, []byte(override), 0o600); err != nil {
		t.Fatal(err)
	}
	s := stack{env: []string{
		"DOCKER_HOST=" + host, "DOCKER_CONTEXT=",
		"COMPOSE_PROJECT_NAME=" + name,
		"COMPOSE_FILE=docker-compose.yml" + string(filepath.ListSeparator) + overrideFile,
		"POSTGRES_PORT=0", "NATS_PORT=0", "RELAY_PORT=0",
		"POSTGRES_PASSWORD=" + rand.Text(), "RELAY_PASSWORD=" + rand.Text(),
	}}
	s.compose(t, "ls") // fails at once without the engine or without Compose
	t.Cleanup(func() {
		if t.Failed() {
			log, err := s.try(t, "compose", "logs", "--tail=40")
			t.Log(log, err)
		}
		s.compose(t, "down", "--volumes", "--remove-orphans")
		s.docker(t, "image", "rm", "--force", image)
	})
	return s
}

// command prepares a program that talks to the engine. It can also run during the test's clean-up.
func (s stack) command(t *testing.T, program string, args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), commandLimit)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = root
	cmd.Env = append(os.Environ(), s.env...)
	cmd.WaitDelay = time.Second // Compose is a child of docker, and holds the pipes open when docker is killed
	return cmd
}

// try runs docker, and returns its standard output.
func (s stack) try(t *testing.T, args ...string) (string, error) {
	cmd := s.command(t, "docker", args...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("docker %s: %w\n%s%s", strings.Join(args, " "), err, stdout, stderr.String())
	}
	return strings.TrimSpace(string(stdout)), nil
}

// docker is try for a command that must succeed.
func (s stack) docker(t *testing.T, args ...string) string {
	t.Helper()
	stdout, err := s.try(t, args...)
	if err != nil {
		t.Fatal(err)
	}
	return stdout
}

func (s stack) compose(t *testing.T, args ...string) string {
	t.Helper()
	return s.docker(t, append([]string{"compose"}, args...)...)
}

// psql returns the arguments with which docker runs a statement as the superuser.
func psql(statement string, execFlags ...string) []string {
	client := []string{"postgres", "psql", "--username=postgres", "shop", "--no-align", "--tuples-only", "--command", statement}
	return slices.Concat([]string{"compose", "exec"}, execFlags, client)
}

func (s stack) sql(t *testing.T, statement string) string {
	t.Helper()
	return s.docker(t, psql(statement)...)
}

// waitForSQL waits until PostgreSQL is up and answers a query with true.
func (s stack) waitForSQL(t *testing.T, query string) {
	t.Helper()
	sandbox.WaitFor(t, sandbox.Patience, query, func() (bool, error) {
		answer, err := s.try(t, psql(query)...)
		return answer == "t", err
	})
}

// underWrites causes a fault while a session commits one event after the other.
func (s stack) underWrites(t *testing.T, fault func()) {
	t.Helper()
	const writer = "FROM pg_stat_activity WHERE application_name = 'writer'"
	const loop = "DO $$ BEGIN LOOP " + insertEvent + "; COMMIT; PERFORM pg_sleep(0.02); END LOOP; END $$"
	before := s.sql(t, "SELECT count(*) FROM outbox")
	s.docker(t, psql(loop, "--detach", "--env=PGAPPNAME=writer")...)
	s.waitForSQL(t, "SELECT count(*) > "+before+" FROM outbox")
	fault()
	s.waitForSQL(t, "SELECT count(pg_terminate_backend(pid)) = 0 "+writer)
}

// crash ends a service without a clean shutdown, and waits until the engine has started it again. Process 1 ignores a
// SIGKILL from its own namespace, but SIGQUIT ends all three programs at once. The relay's image has no kill, so the
// signal comes from a container of NATS's image.
func (s stack) crash(t *testing.T, service string) {
	t.Helper()
	container := s.compose(t, "ps", "--quiet", service)
	started := func() string { return s.docker(t, "inspect", "--format={{.State.StartedAt}}", container) }
	before := started()
	// The sender can die together with the service, so its error matters only if there is no restart.
	_, err := s.try(t, "run", "--rm", "--network=none", "--pid=container:"+container,
		load(t, nil).Services["nats"].Image, "sh", "-c", "kill -QUIT 1")
	sandbox.WaitFor(t, sandbox.Patience, service+" restarts", func() (bool, error) { return started() != before, err })
}

// delivers commits one more event, and checks that the stream gets the ids of the table, once each and in order.
func (s stack) delivers(t *testing.T) {
	t.Helper()
	s.sql(t, insertEvent)
	want := strings.Fields(s.sql(t, tableIDs))
	var got []string
	sandbox.WaitFor(t, sandbox.Patience, "the stream has the last event", func() (done bool, err error) {
		got, err = s.streamIDs(t)
		return slices.Contains(got, want[len(want)-1]), err
	})
	for i := range max(len(got), len(want)) {
		if i >= len(got) || i >= len(want) || got[i] != want[i] {
			t.Fatalf("the table has %d events and the stream %d; they differ from number %d on", len(want), len(got), i+1)
		}
	}
	t.Logf("table and stream have the same %d events", len(got))
}

// streamIDs reads the ids in the stream without the relay's help.
func (s stack) streamIDs(t *testing.T) ([]string, error) {
	nc, err := nats.Connect("", nats.InProcessServer(tunnel{s, t}), nats.NoReconnect(), nats.Timeout(sandbox.Patience))
	if err != nil {
		return nil, err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return nil, err
	}
	consumer, err := js.CreateConsumer(t.Context(), "OUTBOX", jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy})
	if err != nil {
		return nil, err
	}
	batch, err := consumer.Fetch(int(consumer.CachedInfo().NumPending))
	if err != nil {
		return nil, err
	}
	var ids []string
	for msg := range batch.Messages() {
		ids = append(ids, msg.Headers().Get(nats.MsgIdHdr))
	}
	return ids, batch.Error()
}

// tunnel reaches NATS through the engine. The published port is on the engine's 127.0.0.1, which need not be the test's.
type tunnel struct {
	stack
	t *testing.T
}

func (u tunnel) InProcessConn() (net.Conn, error) {
	near, far := net.Pipe()
	cmd := u.command(u.t, "docker", "compose", "exec", "nats", "nc", "127.0.0.1", "4222")
	cmd.Stdin = far
	cmd.Stdout = far
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer far.Close()
		_ = cmd.Run() // the client reports a connection that ends early
	}()
	u.t.Cleanup(func() { <-ended })
	return near, nil
}
