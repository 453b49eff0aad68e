package manual

import (
	"context"
	"encoding/json"
	"errors"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

const shopWriters = 4

// shop is the application of a [production]. Each order has one event, so the table orders is a record of the committed events
// that relay never touches.
type shop struct {
	placed      atomic.Int64 // commits that the writers have seen succeed
	failed      failedInserts
	numbers     atomic.Int64
	stopWriters func()

	inboxURL      string // of the consumer's database
	inboxOwnerURL string // likewise, for the owner of the inbox's tables
	inbox         *pgxpool.Pool
	pruneAge      time.Duration
	stopConsumer  func()
}

// shopOrder is a row of orders, and the payload of its event. The numbers of one writer rise in commit order.
type shopOrder struct {
	ID     string
	Writer int
	Number int64
}

// openShop is step 6, with an ordinary role in the consumer's database. Then it starts the consumer and the writers.
func (p *production) openShop() {
	p.t.Helper()
	ctx := p.t.Context()
	pg := sandbox.PG(p.t) // which no procedure restores
	if p.choices.oneCluster {
		pg = p.pg
	}
	database := sandbox.DatabaseOn(p.t, pg)
	role := sandbox.Name(p.t)
	p.execAt(database, "CREATE ROLE "+role+" LOGIN", "REVOKE CREATE ON SCHEMA public FROM PUBLIC")
	p.must(pg.SetPassword(ctx, role, "secret"))
	login, err := url.Parse(database)
	p.must(err)
	login.User = url.UserPassword(role, "secret")
	p.inboxURL, p.inbox = login.String(), p.openPool(login.String())
	p.inboxOwnerURL = database
	p.setenv("CONSUMER_DATABASE_URL", database)

	// Other tests share the server, and so its roles.
	names := reference.Names{"CONSUMER_DATABASE": login.Path[1:], "CONSUMER_ROLE": role, "WATCHER_ROLE": sandbox.Name(p.t)}
	const ddl = "relay outbox ddl --inbox"
	script := reference.HereDocuments(reference.BlockWith(p.t, reference.Checklist(p.t, names), ddl))[0]
	p.execAt(database, strings.Replace(script, "$("+ddl+")", p.succeeds(ddl), 1))
	p.execAt(database, "CREATE TABLE shipments (order_id uuid NOT NULL); ALTER TABLE shipments OWNER TO "+role)
	age := regexp.MustCompile("`PruneOlderThan`\\S* to (\\d+) days").FindStringSubmatch(p.rest)
	if age == nil {
		p.t.Fatal("the page names no age for pruning")
	}
	days, err := strconv.Atoi(age[1])
	p.must(err)
	p.pruneAge = time.Duration(days) * 24 * time.Hour
	p.startConsumer()

	p.asOwner(`CREATE TABLE orders (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), writer int NOT NULL, number bigint NOT NULL);
		GRANT SELECT, INSERT ON orders TO app`)
	p.t.Cleanup(p.noInsertHasFailed) // for the inserts after the last judge
	p.startWriters()
}

func (p *production) asApp(sql string, args ...any) {
	p.t.Helper()
	if _, err := p.app.Exec(p.t.Context(), sql, args...); err != nil {
		p.t.Fatalf("%s: %v", sql, err)
	}
}

func (p *production) asOwner(sql string) {
	p.t.Helper()
	if _, err := p.owner.Exec(p.t.Context(), sql); err != nil {
		p.t.Fatalf("%s: %v", sql, err)
	}
}

// startConsumer runs the consumer of docs/consuming.md, whose source is in another module.
func (p *production) startConsumer() {
	service := inbox.Service{
		Name: "shipping", DatabaseURL: p.inboxURL, NATSURL: p.natsFor("shipping"), PruneOlderThan: p.pruneAge,
		Domain:   p.choices.remote.domain,
		Config:   inbox.Config{Log: sandbox.Logger(p.t)},
		Handlers: inbox.Handlers{"outbox.order.placed": ship},
	}
	ctx, cancel := context.WithCancel(p.t.Context())
	var consumer sync.WaitGroup
	consumer.Go(func() {
		if err := inbox.Serve(ctx, service); err != nil {
			p.t.Error(err)
		}
	})
	p.stopConsumer = func() { cancel(); consumer.Wait() }
	p.t.Cleanup(p.stopConsumer)
}

// AwaitAcks waits until the consumer has acked the event of every order. The writers must have stopped.
func (p *production) awaitAcks() {
	p.t.Helper()
	sandbox.WaitFor(p.t, harness.Limit, "the consumer has acked every event", func() (bool, error) {
		stream := p.stream()
		if stream.CachedInfo().State.Msgs < uint64(p.placed.Load()) {
			return false, nil
		}
		consumer, err := stream.Consumer(p.t.Context(), "shipping")
		if err != nil {
			return false, err
		}
		info := consumer.CachedInfo()
		return info.NumPending == 0 && info.NumAckPending == 0, nil
	})
}

func ship(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	var order shopOrder
	if err := json.Unmarshal(m.Data, &order); err != nil {
		return errors.Join(err, inbox.ErrPermanent)
	}
	_, err := tx.Exec(ctx, `INSERT INTO shipments (order_id) VALUES ($1)`, order.ID)
	return err
}

// placeSQL commits an order with its event. The pause before the commit makes the writers' transactions overlap.
const placeSQL = `WITH placed AS (INSERT INTO orders (writer, number) VALUES ($1, $2) RETURNING *),
	event AS (INSERT INTO outbox (topic, aggregate_id, payload) SELECT 'order.placed', id, to_jsonb(placed) FROM placed RETURNING 1)
	SELECT pg_sleep(0.1 * random()) FROM event`

// startWriters starts the application. Each of its inserts must succeed until stopWriters.
func (p *production) startWriters() {
	pool := p.app
	var stops []func()
	for writer := 1; writer <= shopWriters; writer++ {
		stops = append(stops, fixture.Repeat(20*time.Millisecond, func() {
			_, err := pool.Exec(p.t.Context(), placeSQL, writer, p.numbers.Add(1))
			p.recordInsert(err)
			if err == nil {
				p.placed.Add(1)
			}
		}))
	}
	p.stopWriters = func() {
		for _, stop := range stops {
			stop()
		}
	}
	p.t.Cleanup(p.stopWriters)
}

// withoutWriters pauses the application for a step that stops the server.
func (p *production) withoutWriters(step func(context.Context) error) {
	p.t.Helper()
	p.stopWriters()
	p.must(step(p.t.Context()))
	p.startWriters()
}

// more waits until the writers have committed n further events.
func (p *production) more(n int64) {
	p.t.Helper()
	goal := p.placed.Load() + n
	sandbox.WaitFor(p.t, harness.Limit, "the writers go on", func() (bool, error) { return p.placed.Load() >= goal, nil })
}

// place commits n orders at once, whose events have the created_at of an SQL expression.
func (p *production) place(n int, createdAt string) {
	p.t.Helper()
	p.asApp(`WITH placed AS (INSERT INTO orders (writer, number) SELECT 0, 0 FROM generate_series(1, $1::int) RETURNING *)
		INSERT INTO outbox (topic, aggregate_id, payload, created_at)
		SELECT 'order.placed', id, to_jsonb(placed), `+createdAt+` FROM placed`, n)
	p.placed.Add(int64(n))
}
