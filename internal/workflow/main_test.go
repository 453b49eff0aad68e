package workflow_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Run(m)) }

// shop is an installation in which no setting has its default. Its table also fits the defaults, so forgotten flags
// would go unnoticed.
type shop struct {
	*harness.World
	t       *testing.T
	url     string // of the database
	mapping string // all flags of the set-up
	events  int
}

const shopTable = `(id bigserial PRIMARY KEY, event_id uuid NOT NULL UNIQUE DEFAULT gen_random_uuid(), topic text NOT NULL DEFAULT 'paid',
	tenant text NOT NULL DEFAULT 'acme', order_id text DEFAULT 'o1', payload jsonb NOT NULL DEFAULT '{}', created_at timestamptz NOT NULL DEFAULT now())`

func newShop(t *testing.T) *shop {
	t.Helper()
	w := harness.New(t, harness.Config{DDL: []string{"CREATE TABLE events " + shopTable}, NoSlot: true})
	return &shop{World: w, t: t, url: w.Database, mapping: fmt.Sprintf(" --publication shop --table events --stream %s --subject %s"+
		" --column id=event_id --column aggregate_id=order_id --header Tenant={tenant}", w.StreamName, w.Subject("{tenant}.{topic}"))}
}

// command is a relay command in this process. It has the connections and the slot, and no other setting but its line.
type command struct {
	t      *testing.T
	wait   func() int
	cancel func()
	mu     sync.Mutex
	out    strings.Builder
}

func (s *shop) start(line string) *command {
	ctx, cancel := context.WithTimeout(sandbox.Patient(s.t), sandbox.Stretch(3*harness.Limit))
	code := make(chan int, 1)
	c := &command{t: s.t, cancel: cancel, wait: sync.OnceValue(func() int { return <-code })}
	env := []string{"DATABASE_URL=" + s.url, "NATS_URL=" + s.NC.Opts.Servers[0], "RELAY_LISTEN=", "RELAY_RELAY="}
	if s.Slot != "" {
		env = append(env, "RELAY_SLOT="+s.Slot)
	}
	env = append(env, "RELAY_SESSION_TIMEOUT=1m") // a new leader has a sixth of it to store its set-up
	go func() { code <- app.Run(ctx, strings.Fields("relay "+line), c, c, env) }()
	s.t.Cleanup(func() {
		cancel()
		if c.wait(); s.t.Failed() {
			s.t.Logf("relay %s\n%s", line, c)
		}
	})
	return c
}

func (c *command) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.out.Write(b)
}

func (c *command) String() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.out.String()
}

func (c *command) await(text string) *command {
	c.t.Helper()
	sandbox.WaitFor(c.t, harness.Limit, "relay prints "+text, func() (bool, error) { return strings.Contains(c.String(), text), nil })
	return c
}

func (c *command) stop() {
	c.t.Helper()
	if c.cancel(); c.wait() != 0 {
		c.t.Fatalf("exit %d", c.wait())
	}
}

func (s *shop) do(line string, code int, text string) string {
	s.t.Helper()
	c := s.start(line)
	if c.wait() != code || !strings.Contains(c.String(), text) {
		s.t.Fatalf("relay %s: exit %d, want %d and %q", line, c.wait(), code, text)
	}
	return c.String()
}

func (s *shop) text(query string) (text string) {
	s.t.Helper()
	if err := s.Conn.QueryRow(s.t.Context(), query).Scan(&text); err != nil {
		s.t.Fatal(err)
	}
	return text
}

func (s *shop) write(table string) (id string) {
	s.t.Helper()
	s.events++
	return s.text("INSERT INTO " + table + " DEFAULT VALUES RETURNING event_id::text")
}

// expect checks that the stream has one message for each event, and how the last one is mapped.
func (s *shop) expect(id, subject, tenant string) {
	s.t.Helper()
	s.WaitCount(s.events)
	all := s.Messages()
	m := all[len(all)-1]
	if h := nats.Header(m.Header); len(all) != s.events || m.ID != id || m.Subject != s.Subject(subject) ||
		h.Get("Tenant") != tenant || h.Get(outbox.HeaderAggregateID) != "o1" {
		s.t.Fatalf("%d messages for %d events; want %s on %s with tenant %q, got %+v", len(all), s.events, id, subject, tenant, m)
	}
}

// deliver runs a relay for one event, which must have the shop's mapping.
func (s *shop) deliver(flags string) *command {
	s.t.Helper()
	relay := s.start("run " + flags)
	s.expect(s.write("events"), "acme.paid", "acme")
	relay.stop()
	return relay
}

func (s *shop) loseSlot() {
	s.t.Helper()
	sandbox.WaitFor(s.t, harness.Limit, "the slot is released", func() (bool, error) {
		_, err := s.Conn.Exec(s.t.Context(), "SELECT pg_drop_replication_slot($1)", s.Slot)
		return err == nil, err
	})
}
