package commands

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/sandbox"
)

// The blocks of the manual's steps for moving a handler, in their order.
const (
	moveVerify = iota
	moveCheck
	moveCopy
	moveTakeOver
	moveLook
	moveBlocks
)

// move is a service shipping, whose handler of cancellations is to move to the service refunds.
type move struct {
	*billing
	blocks      []string
	consumerURL string // for a role with the checklist's privileges
	refundsURL  string // the new service's
	policy      jetstream.DeliverPolicy
}

func newMove(t *testing.T, policy jetstream.DeliverPolicy) *move {
	t.Helper()
	if _, err := exec.LookPath("psql"); err != nil {
		t.Fatalf("install psql (apt install postgresql-client, brew install libpq): %v", err)
	}
	w := newWorld(t)
	m := &move{billing: newBilling(w, w.database, inbox.ConsumerConfig("billing")), policy: policy}
	page, err := os.ReadFile("../../docs/operating-consumers.md")
	m.check(err)
	_, steps, _ := strings.Cut(string(page), "\n## Moving a handler to a new service\n")
	steps, _, _ = strings.Cut(steps, "\n## ")
	for _, block := range regexp.MustCompile("(?s)```sh(\n.*?)```").FindAllStringSubmatch(steps, -1) {
		m.blocks = append(m.blocks, strings.ReplaceAll(block[1], "\n   ", "\n"))
	}
	if len(m.blocks) != moveBlocks {
		t.Fatalf("the steps have %d blocks, want %d", len(m.blocks), moveBlocks)
	}

	_, m.consumerURL = m.newServiceRole()
	m.refundsURL = m.consumerURL
	m.startRelay()
	return m
}

// newServiceRole creates a role with the checklist's privileges.
func (m *move) newServiceRole() (role, databaseURL string) {
	m.t.Helper()
	role = sandbox.Name(m.t)
	m.script(`CREATE ROLE ` + role + ` LOGIN PASSWORD 'secret';
		GRANT SELECT, INSERT, UPDATE, DELETE ON effects, ` + inboxrow.Tables + ` TO ` + role)
	login, err := url.Parse(m.database)
	m.check(err)
	login.User = url.UserPassword(role, "secret")
	return role, login.String()
}

// psql pastes a block, and returns the rows of counts that it prints, without blanks.
func (m *move) psql(block int) (rows []string) {
	m.t.Helper()
	return regexp.MustCompile(`(?m)^.*\|\d+$`).FindAllString(strings.ReplaceAll(m.paste(block), " ", ""), -1)
}

// paste runs a block in a shell, and returns its output.
func (m *move) paste(block int) string {
	m.t.Helper()
	output, err := m.shell(block).CombinedOutput()
	if err != nil || strings.Contains(string(output), "ERROR") {
		m.t.Fatalf("%s\n%v:\n%s", m.blocks[block], err, output)
	}
	return string(output)
}

func (m *move) shell(block int) *exec.Cmd {
	shell := exec.CommandContext(m.t.Context(), "sh", "-ec", m.blocks[block])
	shell.Env = []string{
		"PATH=" + os.Getenv("PATH"), "CONSUMER_DATABASE_URL=" + m.consumerURL, "REFUNDS_DATABASE_URL=" + m.refundsURL,
	}
	return shell
}

// seesItsIDs pastes the last check before the start of refunds, and reports whether the reader may go on.
func (m *move) seesItsIDs(env ...string) bool {
	shell := m.shell(moveLook)
	shell.Env = append(shell.Env, env...)
	output, err := shell.CombinedOutput()
	m.t.Logf("%s", output)
	return err == nil && strings.Contains(string(output), "refunds")
}

// verify pastes the first block, which must succeed, and returns the counts of each service.
func (m *move) verify() map[string]effectCounts {
	m.t.Helper()
	line := strings.ReplaceAll(strings.TrimSpace(m.blocks[moveVerify]), "$CONSUMER_DATABASE_URL", m.consumerURL)
	var got result
	// On a busy machine, relay can take longer for the newest events than verify waits.
	sandbox.WaitFor(m.t, time.Minute, "verify finds no event pending", func() (bool, error) {
		got = relay(m.t, m.without("RELAY_INBOX_URL"), "", shellArguments(m.t, line)...)
		return !strings.Contains(got.stdout, "EVENTS ARE PENDING"), textError(got.stdout)
	})
	if got.code != exitOK {
		m.t.Fatalf("%s: %+v", line, got)
	}
	got = relay(m.t, m.env, "verify --effects --json")
	var answer struct{ Consumers []effects.Balance }
	m.check(json.Unmarshal([]byte(got.stdout), &answer))
	counts := map[string]effectCounts{}
	for _, c := range answer.Consumers {
		counts[c.Name] = c.Counts
	}
	return counts
}

type handler = func(context.Context, pgx.Tx, inbox.Message) error

func recordEffect(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	_, err := tx.Exec(ctx, `INSERT INTO effects VALUES ($1)`, m.ID)
	return err
}

// deploy runs a service with a handler for each topic, and returns when it has registered its JetStream consumer.
func (m *move) deploy(name string, topics map[string]handler) (stop func()) {
	m.t.Helper()
	service := inbox.Service{
		Name: name, Stream: m.stream, DatabaseURL: m.consumerURL, NATSURL: sandbox.JetStream(m.t).URL(),
		Handlers:          inbox.Handlers{},
		Config:            inbox.Config{Hold: true, Concurrency: 2, Log: sandbox.Logger(m.t)},
		ConfigureConsumer: func(c *jetstream.ConsumerConfig) { c.DeliverPolicy = m.policy },
	}
	if name == "refunds" {
		service.DatabaseURL = m.refundsURL
	}
	for topic, handle := range topics {
		service.Handlers[strings.ToLower(m.stream)+"."+topic] = handle
	}
	stop = m.inBackground(func(ctx context.Context) error { return inbox.Serve(ctx, service) })
	m.await(`EXISTS (SELECT FROM inbox_consumers WHERE durable = '` + name + `')`)
	return stop
}

func (m *move) inBackground(work func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(sandbox.Patient(m.t))
	var running sync.WaitGroup
	running.Go(func() {
		if err := work(ctx); err != nil {
			m.t.Error(err)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	m.t.Cleanup(stop)
	return stop
}

// write commits a placed and a cancelled order at each tick, until ctx ends.
func (m *move) write(ctx context.Context) error {
	const order = `INSERT INTO outbox (topic, aggregate_id, payload) VALUES ('placed', $1, '{}'), ('cancelled', $1, '{}')`
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for i := 0; ctx.Err() == nil; i++ {
		if _, err := m.pool.Exec(context.WithoutCancel(ctx), order, fmt.Sprint(i%7)); err != nil {
			return err
		}
		<-tick.C
	}
	return nil
}

func (m *move) count(from string) (n int) {
	m.t.Helper()
	m.check(m.pool.QueryRow(m.t.Context(), `SELECT count(*) FROM `+from).Scan(&n))
	return n
}

// awaitMore waits until a table has grown by 40 rows.
func (m *move) awaitMore(table string) {
	m.t.Helper()
	m.await(fmt.Sprintf(`count(*) >= %d FROM %s`, m.count(table)+40, table))
}

// The producer writes throughout. shipping stops with delivered events that it has not handled, and a backlog follows.
func TestMoveAHandlerByTheManual(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, policy := range map[string]jetstream.DeliverPolicy{
		"with history": jetstream.DeliverAllPolicy, "without history": jetstream.DeliverNewPolicy,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "without history" {
				sandbox.Full(t)
			}
			m := newMove(t, policy)
			m.commit("placed", "cancelled")
			m.exec(`CREATE TABLE unwanted AS SELECT id FROM outbox WHERE ` + fmt.Sprint(policy == jetstream.DeliverNewPolicy))
			// These fill several batches of the copy. Each block has ids that it must copy, and ids that are too old.
			m.exec(`INSERT INTO processed_events (consumer, event_id, processed_at, fingerprint)
				SELECT 'shipping', kind || n || repeat('x', 500), now() - age::interval, int4send(n)
				FROM generate_series(1, 3000) n, (VALUES ('recent', '10 days'), ('old', '12 days')) v (kind, age) ORDER BY n`)
			m.exec(`INSERT INTO inbox_horizons VALUES ('shipping', now() - interval '13 days')`)

			watcher := m.startWatcher("--listen=127.0.0.1:0")
			m.moveUnderWrites()
			wanted := m.count(`outbox WHERE id NOT IN (TABLE unwanted)`)
			m.await(fmt.Sprintf(`count(DISTINCT event_id) >= %d FROM effects`, wanted))
			m.awaitAcks("shipping", "refunds")
			m.expectOnce(wanted)
			watcher.expectNoLoss("refunds")
			if n := m.count(`effects WHERE event_id IN (SELECT id::text FROM unwanted)`); n > 0 {
				t.Errorf("%d events from before the start have an effect", n)
			}
			counts := m.verify()
			if got := counts["refunds"][effects.Handled]; got != uint64(wanted/2) {
				t.Errorf("verify counts %d handled events of refunds, want %d: %v", got, wanted/2, counts)
			}
			if m.count(`inbox_horizons WHERE consumer = 'refunds' AND pruned_before IS NOT NULL`) != 1 {
				t.Error("refunds does not know how far its ids were pruned")
			}

			before := m.count(`processed_events`)
			if rows := m.psql(moveCopy); len(rows) != 1 || strings.HasSuffix(rows[0], "|0") {
				t.Errorf("the comparison prints %q, although shipping has further ids", rows)
			}
			if copied := m.count(`processed_events`) - before; copied > 0 {
				t.Errorf("after the move, the copy has added %d ids", copied)
			}
		})
	}
}

func (m *move) moveUnderWrites() {
	m.t.Helper()
	const brake = `SELECT pg_advisory_xact_lock_shared(1)`
	braked := func(ctx context.Context, tx pgx.Tx, msg inbox.Message) error {
		if _, err := tx.Exec(ctx, brake); err != nil {
			return err
		}
		return recordEffect(ctx, tx, msg)
	}
	stopOld := m.deploy("shipping", map[string]handler{"placed": braked, "cancelled": braked})
	stopWriting := m.inBackground(m.write)
	m.awaitMore("effects")
	if c := m.verify()["shipping"]; c[effects.Handled] == 0 || c[effects.Filtered]+c[effects.Pruned]+c[effects.RolledBack] > 0 {
		m.t.Fatalf("verify rules the move out: %v", c)
	}
	m.psql(moveCopy) // to shorten the stop
	m.awaitMore("effects")

	m.exec(`SELECT pg_advisory_lock(1)`)
	sandbox.WaitFor(m.t, time.Minute, "more events are delivered than are in work", func() (bool, error) {
		return m.info("shipping").NumAckPending > 20, nil
	})
	var stopping sync.WaitGroup
	stopping.Go(stopOld)
	m.awaitMore("outbox")
	m.exec(`SELECT pg_advisory_unlock(1)`)
	stopping.Wait()
	if info := m.info("shipping"); info.NumAckPending == 0 {
		m.t.Fatal("shipping has stopped without a delivered event")
	}

	if rows := m.psql(moveCheck); !slices.Equal(rows, []string{"0|0|0"}) {
		m.t.Fatalf("the check prints %q", rows)
	}
	m.copyIDs()
	hasStart := strings.Contains(m.paste(moveTakeOver), "refunds")
	if hasStart != (m.policy == jetstream.DeliverNewPolicy) {
		m.t.Fatalf("the step says that refunds has a start: %t", hasStart)
	}
	if !m.seesItsIDs() {
		m.t.Fatal("refunds does not see its ids")
	}
	m.awaitMore("outbox")
	m.deploy("refunds", map[string]handler{"cancelled": recordEffect})
	passOver := func(context.Context, pgx.Tx, inbox.Message) error { return nil }
	m.deploy("shipping", map[string]handler{"placed": recordEffect, "cancelled": passOver})
	m.awaitMore("outbox")
	stopWriting()
}

// copyIDs pastes the copy, and compares both services' rows.
func (m *move) copyIDs() {
	m.t.Helper()
	const rowsOf = `SELECT event_id, processed_at, fingerprint FROM processed_events WHERE consumer = `
	const wanted = rowsOf + `'shipping' AND event_id NOT LIKE 'old%'`
	want := fmt.Sprint(m.count(`(`+wanted+`) w`), "|0")
	if rows := m.psql(moveCopy); !slices.Equal(rows, []string{want}) {
		m.t.Fatalf("the copy prints %q, want %s", rows, want)
	}
	if n := m.count(`(` + wanted + ` EXCEPT ` + rowsOf + `'refunds') d`); n > 0 {
		m.t.Fatalf("%d rows were not copied as they are", n)
	}
	if n := m.count(`(` + rowsOf + `'refunds' EXCEPT ` + wanted + `) d`); n > 0 {
		m.t.Fatalf("%d rows were copied that no redelivery needs", n)
	}
}

func (m *move) info(durable string) *jetstream.ConsumerInfo {
	m.t.Helper()
	consumer, err := m.js().Consumer(m.t.Context(), m.stream, durable)
	m.check(err)
	return consumer.CachedInfo()
}

func (m *move) awaitAcks(durables ...string) {
	m.t.Helper()
	for _, durable := range durables {
		sandbox.WaitFor(m.t, time.Minute, durable+" has acked all", func() (bool, error) {
			info := m.info(durable)
			return info.NumPending == 0 && info.NumAckPending == 0, nil
		})
	}
}

// Each count of the check meets its fault. A dead letter that was discarded is no obstacle.
func TestMoveIsRuledOutByTheCheck(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	m := newMove(t, jetstream.DeliverAllPolicy)
	expect := func(want string) {
		t.Helper()
		if rows := m.psql(moveCheck); !slices.Equal(rows, []string{want}) {
			t.Errorf("the check prints %q, want %s", rows, want)
		}
	}
	refuse := func(context.Context, pgx.Tx, inbox.Message) error { return inbox.ErrPermanent }
	m.deploy("shipping", map[string]handler{"placed": refuse, "cancelled": recordEffect})
	m.exec(`INSERT INTO outbox (topic, aggregate_id, payload) VALUES ('placed', 'a', '{}'), ('cancelled', 'a', '{}')`)
	m.await(`EXISTS (SELECT FROM inbox_dead) AND EXISTS (SELECT FROM inbox_held)`)
	expect("1|1|0")

	dead, err := inbox.Dead(t.Context(), m.pool, "shipping", 1)
	m.check(err)
	m.check(inbox.Discard(t.Context(), m.pool, "shipping", dead[0].ID))
	m.await(`EXISTS (SELECT FROM effects)`)
	expect("0|0|0")

	// A restore loses the effect and its record, and an operator declares the event rolled back.
	m.awaitAcks("shipping")
	m.exec(`DELETE FROM processed_events WHERE event_id IN (TABLE effects)`)
	m.must("inbox redeliver --consumer shipping --rolled-back 2-2")
	expect("0|0|1")
}

// Each role owns a schema of its name, and the inbox is in that of shipping. refunds would create an inbox of its own.
func TestMoveWithASchemaForEachService(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	m := newMove(t, jetstream.DeliverAllPolicy)
	var shipping, refunds string
	shipping, m.consumerURL = m.newServiceRole()
	refunds, m.refundsURL = m.newServiceRole()
	m.script(`CREATE SCHEMA AUTHORIZATION ` + shipping + `; CREATE SCHEMA AUTHORIZATION ` + refunds)
	for table := range strings.SplitSeq(inboxrow.Tables, ",") {
		m.exec(`ALTER TABLE ` + table + ` SET SCHEMA ` + shipping)
	}
	asShipping, err := pgxpool.New(t.Context(), m.consumerURL)
	m.check(err)
	t.Cleanup(asShipping.Close)
	m.pool = asShipping

	m.commit("cancelled", "cancelled")
	stop := m.deploy("shipping", map[string]handler{"cancelled": recordEffect})
	m.await(`count(*) = 2 FROM effects`)
	stop()
	m.copyIDs()
	m.paste(moveTakeOver)

	expect := func(situation string, want bool, env ...string) {
		t.Helper()
		if got := m.seesItsIDs(env...); got != want {
			t.Fatalf("%s, the reader goes on: %t", situation, got)
		}
	}
	path := refunds + "," + shipping + ",public"
	withPath := "REFUNDS_DATABASE_URL=" + m.refundsURL + "&options=-csearch_path%3D" + path
	expect("with only the checklist's grants", false)
	expect("without USAGE", false, withPath)
	m.exec(`GRANT USAGE ON SCHEMA ` + shipping + ` TO ` + refunds)
	expect("without the search_path", false)
	expect("with the service's search_path", true, withPath)
	m.exec(`ALTER ROLE ` + refunds + ` SET search_path = ` + path)
	own := refunds + ".processed_events"
	m.script(`CREATE TABLE ` + own + ` (LIKE ` + shipping + `.processed_events); ALTER TABLE ` + own + ` OWNER TO ` + refunds)
	expect("with an inbox of its own", false)
	m.exec(`DROP TABLE ` + own)
	expect("with the role's search_path", true)

	m.commit("cancelled")
	m.deploy("refunds", map[string]handler{"cancelled": recordEffect})
	m.await(`count(DISTINCT event_id) = 3 FROM effects`)
	m.awaitAcks("refunds")
	m.expectOnce(3)
}
