package test

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/examples/orders/shipping"
	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
)

// A reader who follows docs/production.md gets no warning from doctor, and relay recovers from a lost slot by itself.
// Only the URLs differ from the page's: they name loopback, where doctor asks for no TLS.
func TestProductionChecklist(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	t.Run("a cluster", func(t *testing.T) {
		t.Parallel()
		url := startCluster(t).URL()
		followChecklist(t, checklistPage(t), func(string) string { return url })
	})
	// The page's alternative. This server also has the page's permissions, which the sandbox cannot give to a cluster.
	t.Run("a single server", func(t *testing.T) {
		t.Parallel()
		page := checklistPage(t)
		change := regexp.MustCompile("omit `(.*?)` in step 3, and add `(.*?)` here").FindStringSubmatch(page)
		if change == nil {
			t.Fatal("the page has no alternative for a single server")
		}
		page = strings.NewReplacer(change[1], "", "\nrelay run ", "\nrelay run "+change[2]+" ").Replace(page)
		address := startNATSWithPermissions(t, page)
		followChecklist(t, page, func(user string) string { return "nats://" + user + ":secret@" + address })
	})
}

func checklistPage(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../docs/production.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

// startNATSWithPermissions returns the address of a server with the user admin, and the page's users relay and shipping.
func startNATSWithPermissions(t *testing.T, page string) string {
	t.Helper()
	blocks := regexp.MustCompile(`(?ms)^permissions: \{.*?^\}`).FindAllString(page, -1)
	if len(blocks) != 2 {
		t.Fatalf("the page has permissions for %d users, want 2", len(blocks))
	}
	var parsed server.Options
	if err := parsed.ProcessConfigString(fmt.Sprintf(`authorization: {users: [
		{user: admin, password: secret}
		{user: relay, password: secret, %s}
		{user: shipping, password: secret, %s}
	]}`, blocks[0], blocks[1])); err != nil {
		t.Fatal(err)
	}
	broker, err := sandbox.StartNATS(t.Context(), sandbox.NATSConfig{Configure: func(o *server.Options) { o.Users = parsed.Users }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = broker.Close() })
	return strings.TrimPrefix(broker.URL(), "nats://")
}

func followChecklist(t *testing.T, page string, natsURL func(user string) string) {
	g := &guide{t: t, rest: page, natsURL: natsURL("shipping")}
	pg := ownPostgres(t, map[string]string{"wal_level": "replica"})
	g.must(pg.CreateDatabase(t.Context(), "shop"))
	var err error
	g.pool, err = pgxpool.New(t.Context(), pg.URL("shop")+"&pool_max_conns=16")
	g.must(err)
	t.Cleanup(g.pool.Close)
	g.exec("CREATE ROLE app")

	g.runsSQL()
	g.pool.Reset()
	g.must(pg.Stop(t.Context(), sandbox.Fast))
	g.must(pg.Start(t.Context()))
	g.env = []string{"ADMIN_DATABASE_URL=" + pg.URL("shop"), "ADMIN_NATS_URL=" + natsURL("admin")}
	g.succeeds(g.next("relay setup"))
	g.runsSQL()

	g.env = append(g.ownListener(), "DATABASE_URL=postgres://relay:secret@"+pg.Addr()+"/shop", "NATS_URL="+natsURL("relay"))
	run := g.next("relay run")
	stop := g.startRelay(run)
	const insert = `SET LOCAL ROLE app; INSERT INTO outbox (topic, payload)
		VALUES ('order.placed', jsonb_build_object('id', gen_random_uuid(), 'customer', 'ann', 'cents', 1200))`
	g.exec(insert)

	ddl, _, _ := strings.Cut(g.next("relay outbox ddl"), "|")
	g.exec(g.succeeds(ddl))
	g.startShipping()
	g.await("count(*) = 1 FROM shipments")
	g.prunesInbox()
	doctor, status := g.next("relay doctor"), g.next("relay status")
	if got := g.warnings(doctor); got != nil {
		t.Errorf("doctor warns of %v", got)
	}
	g.succeeds(status)
	g.succeeds(status + " --relay=") // as on another host than the leader's
	g.exec("SELECT pg_create_physical_replication_slot('standby')")
	if got := g.warnings(doctor); slices.Contains(got, "slot_without_failover") {
		t.Errorf("with a standby, doctor warns of %v", got)
	}

	stop()
	g.await("NOT EXISTS (SELECT FROM pg_replication_slots WHERE active)")
	g.exec("SELECT pg_drop_replication_slot('outbox_relay')")
	g.exec(insert)
	g.succeeds("relay setup --on-slot-lost repair") // as the Job of the Kubernetes manifests does, with relay's own role
	g.startRelay(run)
	g.await("count(*) = 2 FROM shipments")
	g.succeeds(`relay verify --inbox-url "` + pg.URL("shop") + `"`)
}

func (g *guide) exec(sql string) {
	g.t.Helper()
	_, err := g.pool.Exec(g.t.Context(), sql)
	g.must(err)
}

// runsSQL runs the page's next block of SQL, which has one statement on each line.
func (g *guide) runsSQL() {
	g.t.Helper()
	g.next("```sql")
	for line := g.next(""); line != "```"; line = g.next("") {
		g.exec(line)
	}
}

func (g *guide) succeeds(line string) (output string) {
	g.t.Helper()
	code, output := g.run(line)
	if code != 0 {
		g.t.Fatalf("%s exits with %d", line, code)
	}
	return output
}

// warnings returns the codes of doctor's checks that are not ok.
func (g *guide) warnings(doctor string) (codes []string) {
	g.t.Helper()
	var report struct {
		Checks []struct{ Status, Code string }
	}
	g.must(json.Unmarshal([]byte(g.succeeds(doctor+" --json")), &report))
	if len(report.Checks) == 0 {
		g.t.Fatal("doctor has checked nothing")
	}
	for _, check := range report.Checks {
		if check.Status != "ok" {
			codes = append(codes, check.Code)
		}
	}
	return codes
}

// prunesInbox does what the page asks of a consumer each day. Prune refuses an age that does not fit the stream's.
func (g *guide) prunesInbox() {
	g.t.Helper()
	age := regexp.MustCompile("`PruneOlderThan`\\S* to (\\d+) days").FindStringSubmatch(g.rest)
	if age == nil {
		g.t.Fatal("the page names no age for pruning")
	}
	days, err := strconv.Atoi(age[1])
	g.must(err)
	nc, err := nats.Connect(g.natsURL)
	g.must(err)
	defer nc.Close()
	js, err := jetstream.New(nc)
	g.must(err)
	cfg := inbox.PruneConfig{DB: g.pool, Name: shipping.Name, OlderThan: time.Duration(days) * 24 * time.Hour}
	cfg.Stream, err = js.Stream(g.t.Context(), "OUTBOX")
	g.must(err)
	cfg.Consumer, err = cfg.Stream.Consumer(g.t.Context(), shipping.Name)
	g.must(err)
	_, err = inbox.Prune(g.t.Context(), cfg)
	g.must(err)
}
