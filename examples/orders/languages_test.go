package main

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/examples/orders/order"
	"github.com/relay/relay/examples/orders/shipping"
	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
)

// language has the paths of an interpreter and of both programs.
type language struct{ interpreter, order, shipping string }

func python(t *testing.T) language {
	t.Helper()
	dir := sandbox.CopyPython(t, "order.py", "shipping.py", "tables.sql")
	return language{sandbox.Python(t), filepath.Join(dir, "order.py"), filepath.Join(dir, "shipping.py")}
}

func typescript(t *testing.T) language {
	t.Helper()
	dir := sandbox.CompileTypeScript(t, "order.mts", "shipping.mts", "tables.sql")
	return language{"node", filepath.Join(dir, "order.mjs"), filepath.Join(dir, "shipping.mjs")}
}

// start runs the shipping service until the test ends.
func (l language) start(t *testing.T, env ...string) *sandbox.Process {
	t.Helper()
	p, err := sandbox.StartProcess(t.Context(), sandbox.ProcessConfig{Path: l.interpreter, Args: []string{l.shipping}, Env: env})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = p.Close()
		if t.Failed() {
			t.Logf("%s:\n%s", filepath.Base(l.shipping), p.Tail())
		}
	})
	return p
}

// shippingEnv returns the variables of a shipping service in a restricted shop.
func (s *shop) shippingEnv() []string {
	return []string{
		"DATABASE_URL=" + s.Database,
		"NATS_URL=nats://" + s.NC.ConnectedAddr(), "NATS_USER=shipping", "NATS_PASSWORD=secret",
	}
}

// The shipping service in other languages gives each event its one effect, in order, although the first event fails as often
// as in ten minutes, and the service is killed in between. An unreadable event is dead-lettered, and can be retried.
// The service has only the NATS permissions of the production checklist.
func TestShippingInOtherLanguages(t *testing.T) {
	t.Parallel()
	for name, command := range map[string]func(*testing.T) language{"python": python, "typescript": typescript} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testShipping(t, "shipping-"+name, command(t))
		})
	}
}

func testShipping(t *testing.T, consumer string, programs language) {
	t.Helper()
	s := openRestrictedShop(t, consumer)
	start := func(env ...string) *sandbox.Process {
		return programs.start(t, append(env, s.shippingEnv()...)...)
	}
	kill := func(p *sandbox.Process) {
		if err := p.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	waitForFailure := func(p *sandbox.Process) {
		sandbox.WaitFor(t, harness.Limit, "an event fails", func() (bool, error) {
			return strings.Contains(p.Tail(), "trying again"), nil
		})
	}
	place := func(traceparent string) (string, error) {
		writer := exec.CommandContext(t.Context(), programs.interpreter, programs.order, "ann", "1250")
		writer.Env, writer.Stderr = append(os.Environ(), "DATABASE_URL="+s.Database, "TRACEPARENT="+traceparent), t.Output()
		out, err := writer.Output()
		return strings.TrimSpace(string(out)), err
	}
	if _, err := place("no\nheader"); err == nil {
		t.Error("the writer commits an event that cannot be stored")
	}
	var orders int
	if err := s.db.QueryRow(t.Context(), `SELECT count(*) FROM orders`).Scan(&orders); orders != 0 || err != nil {
		t.Fatalf("%d orders without an event, %v", orders, err)
	}
	s.Exec(`DROP TABLE processed_events, inbox_dead`) // the consumer creates its tables, too
	s.Exec(`ALTER TABLE shipments ADD CONSTRAINT closed CHECK (false)`)
	first := start()
	open := s.place(t, 30)
	waitForFailure(first)
	kill(first)
	s.failFirstEvent(t, consumer, 600)
	first = start()
	waitForFailure(first)
	s.Exec(`ALTER TABLE shipments DROP CONSTRAINT closed`)
	sandbox.WaitFor(t, harness.Limit, "some events are processed", func() (bool, error) {
		n, err := s.processed(t.Context(), consumer)
		return n > 5, err
	})
	kill(first)
	for id := range s.place(t, 30) {
		open[id] = true
	}
	second := start("ATTEMPTS=2")
	s.expectShipped(t, consumer, 80, open)
	s.Exec(`INSERT INTO outbox (topic, payload) VALUES ('order.placed', 'null')`)
	id, err := place("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
	if err != nil {
		t.Fatal(err)
	}
	open[id] = true
	s.expectShipped(t, consumer, 82, open)
	dead, err := inbox.Dead(t.Context(), s.db, consumer, 10)
	if err != nil || len(dead) != 1 || string(dead[0].Data) != "null" || dead[0].Attempts < 1 || dead[0].Position == "" ||
		!strings.Contains(dead[0].Reason, "PermanentError") {
		t.Fatalf("dead letters: %+v, %v", dead, err)
	}
	s.testRetries(t, consumer, dead[0].ID, open)
	if err := second.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if code, err := second.Wait(t.Context()); code != 0 || err != nil {
		t.Errorf("asked to stop, it ends with exit code %d, %v", code, err)
	}
}

// testRenewal sends duplicates of two events that were processed a day ago. Only that of a repair renews its id.
func (s *shop) testRenewal(t *testing.T, db *pgx.Conn, consumer string) {
	t.Helper()
	for _, id := range []string{"duplicate", "duplicate of a repair"} {
		_, err := db.Exec(t.Context(), `INSERT INTO processed_events VALUES ($1, $2, now() - interval '1 day')`, consumer, id)
		check(t, err)
		header := nats.Header{outbox.HeaderMsgID: {id}}
		if id == "duplicate of a repair" {
			header.Set(outbox.HeaderRepaired, "true")
		}
		_, err = s.JS.PublishMsg(t.Context(), &nats.Msg{Subject: "outbox.order.placed", Header: header})
		check(t, err)
	}
	var renewed []string
	sandbox.WaitFor(t, harness.Limit, "an id is renewed", func() (bool, error) {
		renewed = column(t, db, `SELECT event_id FROM processed_events
			WHERE starts_with(event_id, 'duplicate') AND processed_at > now() - interval '1 hour'`)
		return len(renewed) > 0, nil
	})
	if !slices.Equal(renewed, []string{"duplicate of a repair"}) {
		t.Errorf("the renewed ids are %q", renewed)
	}
}

// failFirstEvent adds so many failed deliveries to the event that blocks a consumer, without a second's pause after each.
func (s *shop) failFirstEvent(t *testing.T, durable string, deliveries int) {
	t.Helper()
	consumer, err := s.JS.Consumer(t.Context(), s.StreamName, durable)
	if err != nil {
		t.Fatal(err)
	}
	for range deliveries {
		msg, err := consumer.Next()
		if err == nil {
			err = msg.Nak()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// testRetries asks a service that runs with ATTEMPTS to retry two dead letters, of which only one can succeed.
func (s *shop) testRetries(t *testing.T, consumer, unreadable string, open map[string]bool) {
	t.Helper()
	var dead []inbox.DeadEvent
	waitForDead := func(n int) {
		sandbox.WaitFor(t, harness.Limit, fmt.Sprint(n, " dead letters, and no request"), func() (_ bool, err error) {
			dead, err = inbox.Dead(t.Context(), s.db, consumer, 10)
			return len(dead) == n && !slices.ContainsFunc(dead, func(e inbox.DeadEvent) bool { return e.Asked }), err
		})
	}
	s.Exec(`ALTER TABLE shipments ADD CONSTRAINT closed CHECK (false) NOT VALID`)
	o, err := s.orders.Place(t.Context(), "ann", 100)
	if err != nil {
		t.Fatal(err)
	}
	waitForDead(2)
	s.Exec(`ALTER TABLE shipments DROP CONSTRAINT closed`)
	before := dead[0]
	if _, err := inbox.AskRetryAll(t.Context(), s.db, consumer, nil); err != nil {
		t.Fatal(err)
	}
	waitForDead(1)
	if dead[0].ID != unreadable || dead[0].Attempts != before.Attempts+1 {
		t.Errorf("after the retries: %+v", dead)
	}
	open[o.ID.String()] = true
	s.expectShipped(t, consumer, 83, open)
}

// A consumer must keep a NATS server that was down at its start, because it may later be the only one. The clients shuffle
// their servers, so the one that is dialled first is made to fail.
func TestShippingReturnsToAServerThatWasDown(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, command := range map[string]func(*testing.T) language{"python": python, "typescript": typescript} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			programs, s := command(t), openShop(t)
			var down atomic.Pointer[sandbox.Proxy]
			var servers []*sandbox.Proxy
			var urls []string
			for range 2 {
				server := harness.Proxy(t, s.NC.ConnectedAddr())
				server.OnNATS(func(sandbox.NATSMessage) sandbox.Action {
					if down.CompareAndSwap(nil, server) || down.Load() == server {
						return sandbox.CutConnection
					}
					return sandbox.Forward
				})
				servers, urls = append(servers, server), append(urls, "nats://"+server.Addr())
			}
			programs.start(t, "DATABASE_URL="+s.Database, "NATS_URL="+strings.Join(urls, ","), "STREAM="+s.StreamName)
			open := s.place(t, 3)
			s.expectShipped(t, "shipping-"+name, 4, open)

			for _, server := range servers {
				server.OnNATS(nil)
				if server != down.Load() {
					check(t, server.Close())
				}
			}
			maps.Copy(open, s.place(t, 3))
			s.expectShipped(t, "shipping-"+name, 8, open)
		})
	}
}

func TestAllLanguagesHaveTheSameTables(t *testing.T) {
	t.Parallel()
	file, err := os.ReadFile("tables.sql")
	for _, ddl := range []string{order.Tables, shipping.Tables, inbox.DDL()} {
		if !strings.Contains(string(file), ddl) {
			t.Errorf("tables.sql lacks this (%v):\n%s", err, ddl)
		}
	}
}
