package inbox

import (
	"context"
	"errors"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/sandbox"
)

const keyOnIDAlone = `id serial PRIMARY KEY, event_id varchar UNIQUE, consumer varchar, processed_at timestamptz DEFAULT now()`

// withOwnTable replaces all tables of the inbox with an application's processed_events.
func (m *consumerWorld) withOwnTable(columns string) {
	m.t.Helper()
	m.dropTables()
	m.exec(`CREATE TABLE processed_events (` + columns + `)`)
}

// catalog lists the database's own tables, indexes and columns.
func (m *consumerWorld) catalog() (text string) {
	m.t.Helper()
	m.must(m.pool.QueryRow(m.t.Context(), `SELECT string_agg(relname || '.' || attname, ' ' ORDER BY relname, attname)
		FROM pg_class c JOIN pg_attribute ON attrelid = c.oid WHERE relnamespace = 'public'::regnamespace`).Scan(&text))
	return text
}

// serveAs runs Serve under another Name, until it is refused or has become ready.
func (m *consumerWorld) serveAs(name string, s Service) error {
	ctx, cancel := context.WithCancel(m.consumerContext())
	defer cancel()
	log := &logBuffer{}
	s.Config.Log = log.logger()
	s = m.service(s)
	s.Name = name
	done := make(chan error, 1)
	go func() { done <- Serve(ctx, s) }()
	sandbox.WaitFor(m.t, limit, name+" is refused or ready", func() (bool, error) {
		return len(done) > 0 || log.count("the consumer is ready") > 0, nil
	})
	cancel()
	return <-done
}

func expectRefusal(t *testing.T, err error, cause string) {
	t.Helper()
	if !errors.Is(err, ErrTables) {
		t.Fatalf("want ErrTables for %q, got %v", cause, err)
	}
	for _, want := range []string{"table public.processed_events is not the inbox's", cause, inboxrow.OwnConsumerSteps} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error lacks %q: %v", want, err)
		}
	}
}

func TestUnfitTableIsRefusedAndLeftUnchanged(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	m.dropTables()
	const at = `processed_at timestamptz DEFAULT now()`
	for columns, cause := range map[string]string{
		`event_id text PRIMARY KEY`: "no column consumer",
		`consumer text, event_id uuid, PRIMARY KEY (consumer, event_id), ` + at:                     "type uuid",
		`consumer text, event_id text, PRIMARY KEY (consumer, event_id), kind text NOT NULL, ` + at: `"kind" is NOT NULL`,
		`id serial PRIMARY KEY, consumer text, event_id text, ` + at:                                "take effect twice",
	} {
		m.exec(`DROP TABLE IF EXISTS processed_events; CREATE TABLE processed_events (` + columns + `)`)
		before := m.catalog()
		expectRefusal(t, m.serveAs("new", Service{}), cause)
		ctx, cancel := context.WithTimeout(m.consumerContext(), limit)
		expectRefusal(t, Run(ctx, Config{Name: m.name, Consumer: consumer, DB: m.pool, Handle: effect}), cause)
		cancel()
		if after := m.catalog(); after != before {
			t.Errorf("%s: the catalog was\n%s\nand is\n%s", cause, before, after)
		}
	}
	if _, err := m.stream.Consumer(t.Context(), "new"); !errors.Is(err, jetstream.ErrConsumerNotFound) {
		t.Errorf("the refused service has a JetStream consumer: %v", err)
	}
}

// A migration drops the key under a running service. The claim then fails, and takes no duplicate for a new event.
func TestDroppedKeyDoublesNothing(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	r := m.start(Config{Attempts: 1000, MaxPause: 50 * time.Millisecond})
	m.publishMany(1, 1)
	m.expect(1, 1)

	m.exec(`ALTER TABLE processed_events DROP CONSTRAINT processed_events_pkey`)
	m.publishAgain("e0", "a0", 1)
	sandbox.WaitFor(t, limit, "the duplicate is tried", func() (bool, error) {
		return r.log.count("42P10") > 0 || len(m.effects("")) > 1, nil
	})
	m.expectRows("effects", 1)

	m.exec(`ALTER TABLE processed_events ADD PRIMARY KEY (consumer, event_id)`)
	m.expect(1, 1)
}

func TestClaimNamesItsKeyUnlessAnotherCanConflict(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.dropTables()
	const ours = `consumer text, event_id text, processed_at timestamptz DEFAULT now(), UNIQUE (consumer, event_id)`
	for columns, named := range map[string]bool{
		ours:                             true,
		ours + `, id serial PRIMARY KEY`: true,
		ours + `, UNIQUE (event_id)`:     false,
		ours + `, n int DEFAULT 1, UNIQUE (consumer, event_id, n)`: false,
		ours + `, UNIQUE (event_id, processed_at)`:                 false,
		keyOnIDAlone: false,
	} {
		m.exec(`DROP TABLE IF EXISTS processed_events; CREATE TABLE processed_events (` + columns + `)`)
		table, err := inboxrow.JudgeTable(t.Context(), m.pool)
		m.must(err)
		if target := table.ConflictTarget(); (target != "") != named {
			t.Errorf("%s: the target is %q", columns, target)
		}
	}
}

// The table pads its ids, and keeps its times without a zone, in a session that is hours behind any process.
func TestOwnTableWithOurKeyWorks(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.withOwnTable(`id serial PRIMARY KEY, consumer varchar(80) NOT NULL, event_id char(36) NOT NULL, note text,
		processed_at timestamp(3) NOT NULL DEFAULT CURRENT_TIMESTAMP, UNIQUE (consumer, event_id)`)
	inZone := m.url + "&timezone=" + url.QueryEscape("Etc/GMT+12")
	commitsAndFails := func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if msg.ID != "committed" {
			return effect(ctx, tx, msg)
		}
		return errors.Join(tx.Commit(ctx), errors.New("too late"))
	}
	r := m.serve(Service{DatabaseURL: inZone, Handle: commitsAndFails, Config: Config{Hold: true}})
	m.publishMany(10, 2)
	m.publishAgain("e0", "a0", 1)
	m.publish("committed", "", 0)
	m.expect(10, 2)
	m.until(`EXISTS (SELECT FROM inbox_dead WHERE event_id = 'committed')`)
	r.log.wait(t, "the type character, which may store or compare a value otherwise than text: see") // and no further doubt

	if r.log.count("a consumer of your own") > 0 {
		t.Error("Serve warns of the ids in an empty table")
	}

	// The first id has a time of another zone, and looks half a day old.
	m.exec(`UPDATE processed_events SET processed_at = processed_at - interval '12 hours' WHERE event_id = 'e0';
		UPDATE processed_events SET processed_at = processed_at - interval '2 days' WHERE event_id = 'e1'`)
	conn, err := pgx.Connect(t.Context(), inZone)
	m.must(err)
	defer conn.Close(t.Context())
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	pruned, err := Prune(t.Context(), PruneConfig{DB: conn, Name: m.name, Stream: m.stream, Consumer: consumer, OlderThan: 2 * time.Hour})
	if pruned != 1 || err != nil {
		t.Errorf("Prune has deleted %d ids, want only the old one: %v", pruned, err)
	}
}

func TestKeyOnTheIDAloneServesOneService(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.withOwnTable(keyOnIDAlone)
	m.exec(`INSERT INTO processed_events (event_id) VALUES ('earlier')`)
	m.publishMany(10, 2)
	first := m.serve(Service{})
	first.log.wait(t, "on event_id alone")
	first.log.wait(t, "has the ids of a consumer of your own")
	m.expect(10, 2)

	// A service without history records its start in inbox_consumers, which must not pass for its registration.
	m.exec(`INSERT INTO inbox_consumers VALUES ($1, 'second start', 'second', '{}')`, m.name)
	expectRefusal(t, m.serveAs("second", Service{}), `skip each event that "`+m.name+`" has handled`)
	if _, err := m.stream.Consumer(t.Context(), "second"); !errors.Is(err, jetstream.ErrConsumerNotFound) {
		t.Errorf("the refused service has a JetStream consumer: %v", err)
	}

	// Two services that are both registered may have no subject in common.
	m.exec(`INSERT INTO inbox_consumers VALUES ($1, 'second', 'second')`, m.name)
	m.must(m.serveAs("second", Service{Subjects: []string{m.name + ".other"}}))
	m.must(m.serveAs(m.name, Service{}))
}

// Both services have found the table unused before either registers.
func TestKeyOnTheIDAloneAdmitsOneOfTwoNewServices(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.withOwnTable(keyOnIDAlone)
	m.exec(DDL())
	delay := m.openTransaction(`LOCK TABLE inbox_consumers IN SHARE MODE`)
	results := make(chan error, 2)
	serializable := Service{DatabaseURL: m.url + "&default_transaction_isolation=serializable"}
	for _, name := range []string{"first", "second"} {
		go func() { results <- m.serveAs(name, serializable) }()
	}
	m.until(`SELECT count(*) = 2 FROM pg_locks WHERE relation = 'inbox_consumers'::regclass AND NOT granted
		AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`)
	m.must(delay.Commit(t.Context()))
	first, second := <-results, <-results
	if first != nil && second != nil {
		t.Fatalf("both are refused: %v; %v", first, second)
	}
	expectRefusal(t, errors.Join(first, second), "on event_id alone")
}
