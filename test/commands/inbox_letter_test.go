package commands

import (
	"context"
	"encoding/json"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/docs"
	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
)

// newInboxWorld returns a consumer's database with the inbox's tables, which RELAY_INBOX_URL names.
func newInboxWorld(t *testing.T) *world {
	t.Helper()
	w := &world{t: t, database: sandbox.Database(t)}
	w.env = []string{"RELAY_INBOX_URL=" + w.database}
	w.reconnect()
	w.exec(inbox.DDL())
	return w
}

// The runbook leads from "order 42 was not shipped" to the dead letter's payload in three commands.
func TestRunbookLeadsFromAnOrderToItsDeadLetter(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	w.exec(inbox.DDL())
	w.env = append(w.env, "RELAY_INBOX_URL="+w.database)
	w.failAllEvents("shipping")
	w.exec(`INSERT INTO outbox (topic, aggregate_id, payload) SELECT 'order.paid', 'order-' || n, jsonb_build_object('street', n)
		FROM generate_series(41, 43) n`)
	_, section, _ := strings.Cut(docs.Runbook, "## Where is my event?")
	section, _, _ = strings.Cut(section, "\n## ")

	var pending string
	query := regexp.MustCompile(`SELECT id.*;`).FindString(section)
	if err := w.conn.QueryRow(t.Context(), query).Scan(&pending, nil, nil); err != nil {
		t.Fatalf("%q: %v", query, err)
	}
	w.startRelay()
	sandbox.WaitFor(t, time.Minute, "the consumer has set the event aside", func() (bool, error) {
		got := relay(t, w.env, "trace "+pending)
		return strings.Contains(got.stdout, "dead since"), errors.New(got.stdout + got.stderr)
	})

	commands := regexp.MustCompile(`(?m)^ *(relay .*)$`).FindAllStringSubmatch(section, -1)
	if len(commands) != 3 {
		t.Fatalf("the runbook has %d commands, want 3", len(commands))
	}
	ids := regexp.MustCompile(`[0-9a-f-]{36}`).FindAllString(paste(t, w.env, commands[0][1]).stdout, -1)
	if len(ids) != 1 || ids[0] != pending {
		t.Fatalf("the search has found %v, and the query %s", ids, pending)
	}
	trace := paste(t, w.env, strings.Replace(commands[1][1], " ID", " "+ids[0], 1))
	third := strings.Replace(commands[2][1], " ID", " "+ids[0], 1)
	for _, line := range []string{third, printed(t, trace, "relay inbox dead")} {
		shows(t, paste(t, w.env, line), `{"street": 42}`, "Relay-Aggregate-Id: order-42", "no such street")
	}
}

// failAllEvents runs a consumer until the test ends, which sets each event aside at once.
func (w *world) failAllEvents(name string) {
	w.t.Helper()
	consumer, err := w.js().CreateConsumer(w.t.Context(), w.stream, inbox.ConsumerConfig(name))
	if err != nil {
		w.t.Fatal(err)
	}
	pool, err := pgxpool.New(w.t.Context(), w.database)
	if err != nil {
		w.t.Fatal(err)
	}
	fail := func(context.Context, pgx.Tx, inbox.Message) error {
		return errors.Join(errors.New("no such street"), inbox.ErrPermanent)
	}
	ctx, stop := context.WithCancel(sandbox.Patient(w.t))
	ended := make(chan error, 1)
	go func() {
		ended <- inbox.Run(ctx, inbox.Config{Consumer: consumer, DB: pool, Name: name, Log: sandbox.Logger(w.t), Handle: fail})
	}()
	w.t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			w.t.Error(err)
		}
		pool.Close()
	})
}

func TestInboxDeadShowsOneLetter(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newInboxWorld(t)
	const (
		insert  = `INSERT INTO inbox_dead VALUES ($1, $2, 'S', 1, 's', $3::text::jsonb, $4, E'a panic\nits \x1bstack', 1)`
		headers = `{"Relay-Aggregate-Id": ["o\u001b[2J42"], "X\u009b": ["1", "2\n3"]}`
		payload = "é  \x1b]0;T\a\n  next: relay slot drop"
	)
	w.exec(insert, "mail", "-1", headers, []byte(payload))
	w.exec(insert, "post", "-1", `{}`, []byte{0xff, 0, 0x9b})
	w.exec(insert, "post", "2", `{}`, []byte("another"))

	list := w.must("inbox dead")
	shows(t, list, `, aggregate o\x1b[2J42`+"\n")
	omits(t, list, "another", "stack")
	omits(t, w.must("inbox dead --json"), "body", "headers")
	omits(t, relay(t, append(w.env, "RELAY_EVENT=2"), "inbox dead"), "another") // the variable of retry and discard

	got := w.must("inbox dead --event -1 --consumer mail")
	staysText(t, got.stdout)
	shows(t, got, `é  \x1b]0;T\a\n  next: relay slot drop`+"\n", `X\u009b: 1`+"\n", `X\u009b: 2\n3`+"\n", `its \x1bstack`)
	omits(t, got, "post")
	got = w.must("inbox dead --event -1")
	shows(t, got, "consumer mail", "consumer post", "base64", "/wCb\n")
	omits(t, got, "another")

	var letters []struct {
		Headers    map[string][]string
		Body       string
		BodyBase64 []byte `json:"body_base64"`
	}
	document := w.must("inbox dead --event -1 --json").stdout
	staysText(t, document)
	if err := json.Unmarshal([]byte(document), &letters); err != nil || len(letters) != 2 {
		t.Fatalf("%s: %v", document, err)
	}
	if letters[0].Body != payload || len(letters[0].Headers["X\u009b"]) != 2 || string(letters[1].BodyBase64) != "\xff\x00\x9b" {
		t.Error(document)
	}

	absent := relay(t, w.env, "inbox dead --event 2 --consumer mail")
	if absent.code != exitFailed || !strings.Contains(absent.stderr, "no such event is dead") {
		t.Errorf("%+v", absent)
	}
	shows(t, paste(t, w.env, printed(t, absent, "relay inbox dead")), "a panic")
	shows(t, paste(t, w.env, printed(t, w.must("inbox dead --event -1 --consumer post"), "relay inbox retry")), "a retry of 1 event")
}

func TestInboxDeadLeadsFromAnAggregateToTheID(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newInboxWorld(t)
	w.exec(`INSERT INTO inbox_dead VALUES ('shipping', $1, 'S', 1, 's', '{"Relay-Aggregate-Id": ["order-42"]}', '', 'r', 1)`, tracedID)
	for _, args := range []string{"", "--consumer shipping"} {
		got := relay(t, w.env, "inbox dead --event order-42 "+args)
		if got.code != exitFailed || !strings.Contains(got.stderr, "if you know only the aggregate") {
			t.Errorf("%q: %+v", args, got)
		}
		shows(t, paste(t, w.env, printed(t, got, "relay inbox dead")), tracedID, "aggregate order-42")
	}
}

func TestInboxWarnsOfAnUnknownConsumer(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newInboxWorld(t)
	w.exec(`INSERT INTO inbox_dead VALUES ('shipping', 'e', 'S', 1, 's', '{}', '', 'r', 1);
		INSERT INTO processed_events VALUES ('busy', 'e');
		INSERT INTO inbox_consumers VALUES ('S', 'durable', 'new');
		INSERT INTO inbox_horizons VALUES ('pruned');
		INSERT INTO inbox_discarded VALUES ('tidy', 'e', 'r')`)
	const warning = "the database does not know this consumer"
	for args, code := range map[string]int{
		"retry --all": exitOK, "retry --all --json": exitOK, "retry --event x": exitFailed, "discard --event x": exitFailed,
	} {
		got := relay(t, w.env, "inbox "+args+" --consumer shiping")
		if got.code != code || !strings.Contains(got.stderr, warning) {
			t.Fatalf("%s: %+v", args, got)
		}
		shows(t, paste(t, w.env, printed(t, got, "relay inbox dead")), "consumers that have some: shipping")
		for _, known := range []string{"shipping", "busy", "new", "pruned", "tidy"} {
			omits(t, relay(t, w.env, "inbox "+args+" --consumer "+known), "WARN")
		}
	}

	// A migration holds its lock for as long as the command runs.
	w.exec(`BEGIN; LOCK processed_events`)
	omits(t, w.must("inbox retry --all --consumer busy"), "WARN")
	w.exec(`ROLLBACK`)

	// A retry needs only inbox_dead, so the other tables may be hidden or missing.
	role := newRole(t, sandbox.PG(t), "")
	afterwards(t, w.database, `DROP OWNED BY `+role.Username())
	w.exec(`DROP TABLE inbox_horizons; GRANT SELECT, UPDATE ON inbox_dead TO ` + role.Username())
	database := regexp.MustCompile(`//[^@]*@`).ReplaceAllLiteralString(w.database, "//"+role.String()+"@")
	w.env = []string{"RELAY_INBOX_URL=" + database}
	omits(t, w.must("inbox retry --all --consumer shipping"), "WARN")
	got := w.must("inbox retry --all --consumer busy")
	shows(t, got, "the tables that this role may read do not know this consumer")
	omits(t, got, warning)
}

// An open transaction plays a handler that hangs.
func TestDiscardRefusesAnEventInWork(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	b := newBilling(w, w.database, inbox.ConsumerConfig("billing"))
	_, err := sandbox.Connect(t, w.database).Exec(t.Context(), `BEGIN; INSERT INTO processed_events VALUES ('billing', 'e1')`)
	b.check(err)
	got := relay(t, b.env, "inbox discard --consumer billing --event e1")
	if got.code != exitFailed || !strings.Contains(got.stderr, "only once it has become a dead letter") {
		t.Errorf("%+v", got)
	}
}
