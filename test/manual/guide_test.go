package manual

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/examples/orders/order"
	"github.com/relay/relay/examples/orders/shipping"
	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

var updateGuide = flag.Bool("update-guide", false, "rewrite the output in docs/guide.md")

const guidePath = "../../docs/guide.md"

// The reader's commands are taken from the page, and print what it shows.
func TestGuideShowsRealOutput(t *testing.T) {
	t.Parallel()
	g := newGuide(t, sandbox.PG(t).Major())
	g.shows("relay setup", 0)
	stop := g.startRelay(g.next("relay run"))
	g.shows("psql", 0)
	g.comesToShow("relay tail", 0, "order.placed")
	g.startShipping()
	g.await("count(*) = 1 FROM shipments")
	healthy := []string{"lag 0 B", "0 B unconfirmed", "verified     up to", "none is behind"}
	if *updateGuide {
		healthy = append(healthy, "  room ") // it takes some seconds, which only an update of the page waits for
	}
	g.comesToShow("relay status", 0, healthy...)
	g.comesToShow("relay verify", 0, "1  handled")

	stop()
	g.await("NOT EXISTS (SELECT FROM pg_replication_slots WHERE active)")
	g.runs("psql")
	g.runs("psql")
	if code, output := g.run("relay run"); code != 5 {
		t.Fatalf("relay run exits with %d:\n%s", code, output)
	}
	g.shows("relay status", 3)
	g.shows("relay repair", 0)
	defer g.startRelay("relay run")()
	sandbox.WaitFor(t, harness.Limit, "both events are handled", func() (bool, error) {
		code, output := g.run(`relay verify --inbox-url "$DATABASE_URL"`)
		return code == 0 && strings.Contains(output, "2  handled"), nil
	})

	if *updateGuide {
		g.must(os.WriteFile(guidePath, []byte(g.read+g.rest), 0o600))
	}
}

// Who may give a database to a new role has changed in PostgreSQL 16.
func TestGuideBeforePostgres16(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	newGuide(t, majorBefore16(t)).succeeds("relay setup")
}

// newGuide follows step 1, as an administrator who is no superuser.
func newGuide(t *testing.T, major int) *guide {
	g := &guide{t: t}
	page, err := os.ReadFile(guidePath)
	g.must(err)
	g.rest = string(page)
	pg := harness.PostgresOf(t, major, map[string]string{"max_slot_wal_keep_size": "20GB", "track_commit_timestamp": "on"})
	g.createAdministrator(pg)
	step := &guide{t: t, rest: section(t, g.rest, "Prepare the servers")}
	step.sqlBlock() // the server has started with these settings
	g.execAt(loginURL(pg, "administrator", "postgres"), step.sqlBlock()...)
	step.letRelayReplicate(pg)
	server, err := sandbox.StartNATS(t.Context(), sandbox.NATSConfig{})
	g.must(err)
	t.Cleanup(func() { _ = server.Close() })
	database := shopURL(pg, "relay")
	g.pool, err = pgxpool.New(t.Context(), database+"?pool_max_conns=16")
	g.must(err)
	t.Cleanup(g.pool.Close)
	g.natsURL = server.URL()
	g.env = append(g.ownListener(), "DATABASE_URL="+database, "NATS_URL="+g.natsURL, "RELAY_AUDIT_EVERY=300ms")
	return g
}

func (g *guide) runs(command string) { g.run(g.next(command)) }

// shows runs the next such command once, and compares its output with the page's.
func (g *guide) shows(command string, wantCode int) {
	g.t.Helper()
	line := g.next("$ " + command)
	code, output := g.run(line)
	g.must(g.compare(line, code, wantCode, output))
}

// comesToShow repeats a command that only reads, since the relay and the consumer work meanwhile. signs tell an update of the
// page when they are done.
func (g *guide) comesToShow(command string, wantCode int, signs ...string) {
	g.t.Helper()
	line := g.next("$ " + command)
	sandbox.WaitFor(g.t, harness.Limit, line, func() (bool, error) {
		code, output := g.run(line)
		for _, sign := range signs {
			if !strings.Contains(output, sign) {
				return false, fmt.Errorf("no %q in:\n%s", sign, output)
			}
		}
		err := g.compare(line, code, wantCode, output)
		return err == nil, err
	})
}

func (g *guide) compare(line string, code, wantCode int, output string) error {
	output = notShown.ReplaceAllString(output, "")
	end := regexp.MustCompile("\n(\\$ |```)").FindStringIndex(g.rest)[0]
	switch shown := g.rest[:end]; {
	case code != wantCode:
		return fmt.Errorf("%s exits with %d, want %d:\n%s", line, code, wantCode, output)
	case *updateGuide:
		g.rest = "\n" + strings.TrimRight(output, "\n") + g.rest[end:]
	case invariable(shown) != invariable(output):
		return fmt.Errorf("%s prints:\n%s\nThe guide shows:%s\nIf that is intended, run: go generate ./docs", line, output, shown)
	}
	return nil
}

// notShown matches the lines that the guide leaves out.
var notShown = regexp.MustCompile(`(?m)^(` + strings.Join([]string{
	`.* msg="the repair is under way" .*`, // a repair logs it only if the machine is slow
	// verify prints counts of zero to a pipe, as here, but not to the reader's terminal.
	` +0  (pending|missing|unknown|unstorable|id reused|doubled|out of order|expired|earlier|without a row)`,
}, "|") + `)\n`)

// variable matches what differs between two runs: ids, LSNs, times, addresses, process ids, sizes and durations. Counts stay.
var variable = regexp.MustCompile(`[0-9a-f-]{36}|[0-9A-F]+/[0-9A-F]+|[\d-]+T[\d:.]+Z|(\d\d-\d\d )?\d\d:\d\d:[\d.]+|127\.0\.0\.1(:\d+)?|walsender \d+|` +
	`\d[\d. ]* ?(µs|ms|s|m|B|KiB|kB|MiB|GiB)\b|\d{10,}`)

// roomLine matches the line that status prints only once it knows how fast the WAL grows.
var roomLine = regexp.MustCompile(`(?m)^  room .*`)

func invariable(output string) string {
	output = roomLine.ReplaceAllString(output, "")
	return strings.Join(strings.Fields(variable.ReplaceAllString(output, "_")), " ")
}

// startShipping does what the example's commands tables and ship do.
func (g *guide) startShipping() {
	ctx := g.t.Context()
	_, err := g.pool.Exec(ctx, order.Tables+";"+shipping.Tables+";"+inbox.DDL())
	g.must(err)
	nc, err := nats.Connect(g.natsURL)
	g.must(err)
	g.t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	g.must(err)
	consumer, err := js.CreateOrUpdateConsumer(ctx, "OUTBOX", inbox.ConsumerConfig(shipping.Name))
	g.must(err)
	var service sync.WaitGroup
	service.Go(func() {
		if err := shipping.Consume(ctx, g.pool, consumer); err != nil {
			g.t.Error(err)
		}
	})
	g.t.Cleanup(service.Wait)
}
