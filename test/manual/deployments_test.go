package manual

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
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
	"github.com/relay/relay/test/releases"
)

const (
	placedKey    = "outbox.order.placed"
	cancelledKey = "outbox.order.cancelled"
	subjectsPage = "changing-subjects.md"
)

// One service is deployed again and again, with two replicas, on the production checklist, while the shop writes. Every event
// has one effect, by its own handler: a cancellation that reached the other one would ship its order twice.
func TestDeployments(t *testing.T) {
	sandbox.Long(t)
	t.Parallel()
	withSubjects := releases.Named("0.6.0").Unpack(t).BuildService(t, "shipping", "-tags=subjects")
	withHandlers := releases.Named("0.7.0").Unpack(t).BuildService(t, "shipping")
	present := releases.WorkingTree.BuildService(t, "shipping")
	d := prepareDeployments(t)

	d.rollOut("0.6.0", withSubjects, placedKey)
	d.rollOut("upgrade", present, placedKey)
	d.rollOut("0.7.0", withHandlers, placedKey)
	stopCancelling := d.addSubject(present)

	d.rollOut("rollback", present, placedKey)
	d.awaitInbox("EXISTS (SELECT FROM inbox_dead WHERE reason LIKE 'no handler%')")
	d.rollOut("forward to 0.7.0", withHandlers, placedKey, cancelledKey)
	d.retryDeadLetters()
	stopCancelling()
	d.eachRefundedOnce()

	d.removeSubject(present)
	stopCancelling = d.abortRollout(present)
	d.rollOut("corrected", present, placedKey, cancelledKey)
	d.retryDeadLetters()

	raised := d.stream().CachedInfo().Config
	raised.MaxAge *= 2
	_, err := d.js.UpdateStream(t.Context(), raised)
	d.must(err)
	d.rollOut("higher max_age", present, placedKey, cancelledKey)
	d.awaitLog("PruneOlderThan must be at least", d.replicas...)

	d.setPassword("second")
	d.reconnect("higher max_age")
	d.must(d.consumerPG.RenewCertificate(t.Context()))
	d.reconnect("higher max_age")

	stopCancelling()
	d.eachRefundedOnce()
	d.judge(aftermath{})
	for _, r := range d.replicas {
		d.stop(r)
	}
}

// addSubject follows that recipe. Cancellations begin as soon as the first new replica has widened the filter, while an
// old one has the pin.
func (d *deployments) addSubject(program string) (stopCancelling func()) {
	d.t.Helper()
	d.open(subjectsPage, "Add a subject")
	d.next("1. Deploy the version that has the new key")
	old := d.replicas
	first := d.start("second subject", program, placedKey, cancelledKey)
	// If the old replica stalls for 3 s, its pin expires and can go to the new one. A frozen replica cannot keep it.
	d.must(first.Freeze(d.t.Context()))
	stopCancelling = d.startCancelling()
	d.awaitLog("no handler", old...)
	d.must(first.Thaw())
	d.stop(old[0])
	d.replicas = []*shippingReplica{first, d.start("second subject", program, placedKey, cancelledKey)}
	d.stop(old[1])
	d.awaitEffect("refunds", "second subject")
	d.awaitInbox("NOT EXISTS (SELECT FROM inbox_dead)") // a dead letter would stay
	d.retryDeadLetters()
	return stopCancelling
}

// retryDeadLetters is the last step of adding a subject.
func (d *deployments) retryDeadLetters() {
	d.t.Helper()
	d.open(subjectsPage, "Add a subject")
	d.next("2. Once no old replica runs")
	d.succeeds(d.next("   relay inbox retry"))
	d.awaitInbox("NOT EXISTS (SELECT FROM inbox_dead)")
}

// abortRollout stalls the replicas with a version that adds its subject and ends, and then follows the recipe.
func (d *deployments) abortRollout(program string) (stopCancelling func()) {
	d.t.Helper()
	d.stop(d.start("faulty", program, placedKey, cancelledKey))
	stopCancelling = d.startCancelling()
	d.awaitLog("all subjects are stalled", d.replicas...)

	d.open(subjectsPage, "Abort the rollout")
	d.next("1. Restart all replicas with the old version")
	d.rollOut("restarted", program, placedKey)
	d.awaitInbox(fmt.Sprint("(SELECT count(*) FROM inbox_dead) > ", deploymentsWindow))
	d.next("2. When the new version is corrected, follow [Add a subject]")
	return stopCancelling
}

// removeSubject follows that recipe, while an old replica starts at the worst moment.
func (d *deployments) removeSubject(program string) {
	d.t.Helper()
	const cancelNothing = `INSERT INTO outbox (topic, aggregate_id, payload)
		VALUES ('order.cancelled', gen_random_uuid(), '{}') RETURNING id::text`
	d.open(subjectsPage, "Remove a subject")
	edit := d.next("   nats consumer edit")
	d.editConsumer(edit)
	d.stop(d.start("late", program, placedKey, cancelledKey))

	d.next("2. Deploy the version without the key")
	d.rollOut("removed", program, placedKey)
	d.column(d.app, cancelNothing)
	d.awaitInbox("EXISTS (SELECT FROM inbox_dead)")

	d.next("3. Repeat step 1")
	d.editConsumer(edit)
	// This one is skipped; a dead letter would have a refund after the next retry.
	d.awaitPassed(cancelledKey, d.column(d.app, cancelNothing)[0])

	id := d.column(d.inbox, "SELECT event_id FROM inbox_dead")[0]
	if listed := d.succeeds(d.next("   relay inbox dead")); !strings.Contains(listed, id) {
		d.t.Errorf("the list lacks event %s", id)
	}
	d.succeeds(strings.Replace(d.next("   relay inbox discard"), "--event ID", "--event "+id, 1))
	d.awaitInbox("NOT EXISTS (SELECT FROM inbox_dead)")

	// The next rollout comes before the replicas read the filter again, so they restart, as step 2 advises.
	d.rollOut("without the subject", program, placedKey)
}

// awaitPassed waits until an event is the last message of its subject, and the consumer has acked a later message. Until
// then, a replica that adds the subject to the filter would get the event.
func (d *deployments) awaitPassed(subject, id string) {
	d.t.Helper()
	stream := d.stream()
	sandbox.WaitFor(d.t, harness.Limit, "the consumer passes event "+id, func() (bool, error) {
		last, err := stream.GetLastMsgForSubject(d.t.Context(), subject)
		if err != nil || last.Header.Get(jetstream.MsgIDHeader) != id {
			return false, err
		}
		consumer, err := stream.Consumer(d.t.Context(), "shipping")
		if err != nil {
			return false, err
		}
		return consumer.CachedInfo().AckFloor.Stream > last.Sequence, nil
	})
}

// editConsumer sends the request of a line "nats consumer edit STREAM CONSUMER --filter SUBJECT".
func (d *deployments) editConsumer(line string) {
	d.t.Helper()
	var stream, name, subject string
	const format = "nats consumer edit %s %s --filter %s\n"
	_, err := fmt.Sscanf(strings.TrimSpace(line)+"\n", format, &stream, &name, &subject)
	d.must(err)
	consumer, err := d.js.Consumer(d.t.Context(), stream, name)
	d.must(err)
	cfg := consumer.CachedInfo().Config
	cfg.FilterSubject = subject
	cfg.FilterSubjects = nil
	_, err = d.js.UpdateConsumer(d.t.Context(), stream, cfg)
	d.must(err)
}

func (d *deployments) eachRefundedOnce() {
	d.t.Helper()
	d.eachOnce("refunds", d.column(d.app, "SELECT id::text FROM cancellations"), aftermath{}, func() []string {
		return d.column(d.inbox, "SELECT order_id::text FROM refunds")
	})
}

// scaling.md lets the checklist's permissions cover partitions by a wildcard in place of the consumer's name.
func TestPermissionsForPartitions(t *testing.T) {
	sandbox.Long(t)
	t.Parallel()
	broker := sandbox.NATSWithPermissions(t, reference.Checklist(t, reference.Names{"CONSUMER": "*"}))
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

// deploymentsWindow is the MaxAckPending of testdata/shipping.
const deploymentsWindow = 50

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
	d.setenv("RELAY_INBOX_URL", d.inboxURL)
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
	stop = fixture.Repeat(50*time.Millisecond, func() {
		_, err := d.app.Exec(d.t.Context(), `WITH cancelled AS (
				INSERT INTO cancellations SELECT id FROM orders EXCEPT TABLE cancellations LIMIT 1 RETURNING id)
			INSERT INTO outbox (topic, aggregate_id, payload) SELECT 'order.cancelled', id, to_jsonb(cancelled) FROM cancelled`)
		d.recordInsert(err)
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
