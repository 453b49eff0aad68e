package test

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// One service is deployed again and again, with two replicas, on the production checklist, while the shop writes. Every event
// has one effect, by its own handler: a cancellation that reached the other one would ship its order twice.
func TestDeployments(t *testing.T) {
	sandbox.Long(t)
	t.Parallel()
	const placed, cancelled = "outbox.order.placed", "outbox.order.cancelled"
	released, present := buildShipping(t)
	d := prepareDeployments(t)

	d.rollOut("0.6.0", released, placed)
	d.rollOut("upgrade", present, placed)

	// Cancellations begin as soon as the first new replica has widened the filter, while an old one has the pin.
	old := d.replicas
	first := d.start("second subject", present, placed, cancelled)
	stopCancelling := d.startCancelling()
	d.awaitLog("no handler", old...)
	d.stop(old[0])
	d.replicas = []*shippingReplica{first, d.start("second subject", present, placed, cancelled)}
	d.stop(old[1])
	d.awaitEffect("refunds", "second subject")
	d.awaitInbox("NOT EXISTS (SELECT FROM inbox_dead)") // a dead letter would stay

	d.rollOut("rollback", present, placed)
	d.awaitInbox("EXISTS (SELECT FROM inbox_dead WHERE reason LIKE 'no handler%')")
	d.rollOut("forward", present, placed, cancelled)
	d.setenv("RELAY_INBOX_URL", d.inboxURL)
	d.open("consuming.md", "Dead letters")
	d.succeeds(d.next("relay inbox retry"))
	d.awaitInbox("NOT EXISTS (SELECT FROM inbox_dead)")

	raised := d.stream().CachedInfo().Config
	raised.MaxAge *= 2
	_, err := d.js.UpdateStream(t.Context(), raised)
	d.must(err)
	d.rollOut("higher max_age", present, placed, cancelled)
	d.awaitLog("PruneOlderThan must be at least", d.replicas...)

	d.setPassword("second")
	d.reconnect("higher max_age")
	d.must(d.consumerPG.RenewCertificate(t.Context()))
	d.reconnect("higher max_age")

	stopCancelling()
	d.eachOnce("refunds", d.column(d.app, "SELECT id::text FROM cancellations"), aftermath{}, func() []string {
		return d.column(d.inbox, "SELECT order_id::text FROM refunds")
	})
	d.judge(aftermath{})
	for _, r := range d.replicas {
		d.stop(r)
	}
}

// scaling.md lets the checklist's permissions cover partitions by a wildcard in place of the consumer's name.
func TestPermissionsForPartitions(t *testing.T) {
	sandbox.Long(t)
	t.Parallel()
	broker := startNATSWithPermissions(t, strings.ReplaceAll(manualPage(t, "production.md"), "OUTBOX.shipping", "OUTBOX.*"))
	g := &guide{t: t}
	admin, err := nats.Connect(broker.URL(), nats.UserInfo("admin", "secret"))
	g.must(err)
	defer admin.Close()
	js, err := jetstream.New(admin)
	g.must(err)
	stream, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OUTBOX", Subjects: []string{"outbox.>"}})
	g.must(err)
	_, err = js.Publish(t.Context(), "outbox.1.order.placed", nil, jetstream.WithMsgID("1"))
	g.must(err)

	service := inbox.Service{
		Name: "shipping", DatabaseURL: sandbox.Database(t), NATSURL: broker.URL(), NATSOptions: []nats.Option{nats.UserInfo("shipping", "secret")},
		Handlers: inbox.Handlers{"outbox.{partition:2}.order.placed": func(context.Context, pgx.Tx, inbox.Message) error { return nil }},
		Config:   inbox.Config{Log: sandbox.Logger(t)},
	}
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	serving.Go(func() {
		if err := inbox.Serve(t.Context(), service); err != nil {
			t.Error(err)
		}
	})
	sandbox.WaitFor(t, harness.Limit, "the event is acked", func() (bool, error) {
		consumer, err := stream.Consumer(t.Context(), "shipping-1")
		return err == nil && consumer.CachedInfo().AckFloor.Stream == 1, err
	})
}

// buildShipping compiles testdata/shipping against release 0.6.0 and against the working tree.
func buildShipping(t *testing.T) (released, present string) {
	t.Helper()
	const program = "./test/testdata/shipping"
	source := sourceOf(t, "a2279ad")
	if err := os.CopyFS(filepath.Join(source, program), os.DirFS("testdata/shipping")); err != nil {
		t.Fatal(err)
	}
	released, present = filepath.Join(t.TempDir(), "shipping"), filepath.Join(t.TempDir(), "shipping")
	execute(t, source, "go", "build", "-ldflags=-s", "-tags=subjects", "-o", released, program)
	execute(t, "..", "go", "build", "-ldflags=-s", "-o", present, program)
	return released, present
}

// deployments is a [production] whose consumer runs as processes, on a server of its own with TLS and a passfile.
type deployments struct {
	*production
	consumerPG *sandbox.Postgres
	passfile   string
	serviceURL string
	replicas   []*shippingReplica
}

type shippingReplica struct {
	*sandbox.Process
	logPath string
}

func prepareDeployments(t *testing.T) *deployments {
	t.Helper()
	d := &deployments{production: followChecklist(t, checklist{}), passfile: filepath.Join(t.TempDir(), "pgpass")}
	d.awaitInbox("EXISTS (SELECT FROM shipments)")
	d.stopConsumer() // the first replica begins anew, with an empty database
	d.must(d.js.DeleteConsumer(t.Context(), "OUTBOX", "shipping"))
	d.asOwner(`CREATE TABLE cancellations (id uuid PRIMARY KEY); GRANT SELECT, INSERT ON cancellations TO app`)

	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{Major: sandbox.PG(t).Major(), TLS: true})
	sandbox.Require(t, err)
	t.Cleanup(func() { _ = pg.Close() })
	d.consumerPG, d.inboxURL = pg, pg.URL("postgres")
	d.inbox = d.openPool(d.inboxURL)
	_, err = d.inbox.Exec(t.Context(), inbox.DDL()+`CREATE TABLE shipments (order_id uuid, replica text); CREATE TABLE refunds (LIKE shipments);
		CREATE ROLE shipping LOGIN; GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO shipping`)
	d.must(err)
	d.setPassword("first")
	login, err := url.Parse(pg.URLWithTLS("postgres"))
	d.must(err)
	login.User = url.User("shipping")
	login.RawQuery += "&passfile=" + url.QueryEscape(d.passfile)
	d.serviceURL = login.String()
	return d
}

// rollOut replaces the two replicas one after the other, and waits until the new version ships an order.
func (d *deployments) rollOut(version, program string, subjects ...string) {
	d.t.Helper()
	old := d.replicas
	d.replicas = nil
	for i := range 2 {
		d.replicas = append(d.replicas, d.start(version, program, subjects...))
		if old != nil {
			d.stop(old[i])
		}
	}
	d.awaitEffect("shipments", version)
}

// start returns a replica that is ready. Release 0.6.0 does not log that.
func (d *deployments) start(version, program string, subjects ...string) *shippingReplica {
	d.t.Helper()
	log, err := os.CreateTemp(d.t.TempDir(), "log")
	d.must(err)
	defer log.Close()
	r := &shippingReplica{logPath: log.Name()}
	args := append([]string{d.serviceURL, d.natsFor("shipping"), d.pruneAge.String(), version}, subjects...)
	r.Process, err = sandbox.StartProcess(d.t.Context(), sandbox.ProcessConfig{Path: program, Args: args, Output: log})
	d.must(err)
	d.t.Cleanup(func() {
		if _ = r.Close(); d.t.Failed() {
			d.t.Logf("a replica of %q:\n%s", version, r.log())
		}
	})
	if version != "0.6.0" {
		d.awaitLog("the consumer is ready", r)
	}
	return r
}

// stop fails the test if the replica has ended by itself, or does not exit with 0.
func (d *deployments) stop(r *shippingReplica) {
	d.t.Helper()
	d.must(r.Signal(syscall.SIGTERM))
	ctx, cancel := context.WithTimeout(d.t.Context(), sandbox.Stretch(harness.Limit))
	defer cancel()
	if code, err := r.Wait(ctx); code != 0 || err != nil {
		d.t.Fatalf("a replica exits with %d: %v", code, err)
	}
}

func (r *shippingReplica) log() string {
	text, _ := os.ReadFile(r.logPath) // whoever waits for a line reports its absence
	return string(text)
}

// startCancelling starts a further writer, which cancels the shop's orders. The table cancellations is the record of its events.
func (d *deployments) startCancelling() (stop func()) {
	stop = repeat(50*time.Millisecond, func() {
		_, err := d.app.Exec(d.t.Context(), `WITH cancelled AS (
				INSERT INTO cancellations SELECT id FROM orders EXCEPT TABLE cancellations LIMIT 1 RETURNING id)
			INSERT INTO outbox (topic, aggregate_id, payload) SELECT 'order.cancelled', id, to_jsonb(cancelled) FROM cancelled`)
		if refusedStatement(err) {
			d.t.Errorf("the application cannot cancel: %v", err)
		}
	})
	d.t.Cleanup(stop)
	return stop
}

// setPassword rotates the service's password, in the database and in its passfile.
func (d *deployments) setPassword(password string) {
	d.t.Helper()
	d.must(d.consumerPG.SetPassword(d.t.Context(), "shipping", password))
	d.must(os.WriteFile(d.passfile, []byte("*:*:*:shipping:"+password+"\n"), 0o600))
}

// reconnect ends the replicas' sessions, as the pool's lifetime does within an hour, and waits until they ship orders again.
func (d *deployments) reconnect(version string) {
	d.t.Helper()
	_, err := d.inbox.Exec(d.t.Context(), `SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'shipping'`)
	d.must(err)
	d.awaitEffect("shipments", version)
}

// awaitEffect waits until a replica of this version adds a row to a table.
func (d *deployments) awaitEffect(table, version string) {
	d.t.Helper()
	count := fmt.Sprintf("SELECT count(*)::text FROM %s WHERE replica = '%s'", table, version)
	d.awaitInbox(fmt.Sprintf("(%s) <> '%s'", count, d.column(d.inbox, count)[0]))
}

func (d *deployments) awaitInbox(condition string) {
	d.t.Helper()
	sandbox.WaitFor(d.t, harness.Limit, condition, func() (holds bool, err error) {
		err = d.inbox.QueryRow(d.t.Context(), "SELECT "+condition).Scan(&holds)
		return holds, err
	})
}

// awaitLog waits until one of the replicas has logged a text.
func (d *deployments) awaitLog(text string, replicas ...*shippingReplica) {
	d.t.Helper()
	sandbox.WaitFor(d.t, harness.Limit, "a replica logs "+text, func() (bool, error) {
		return slices.ContainsFunc(replicas, func(r *shippingReplica) bool { return strings.Contains(r.log(), text) }), nil
	})
}
