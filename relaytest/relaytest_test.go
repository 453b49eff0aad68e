package relaytest_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/pipeline"
	"github.com/relay/relay/relaytest"
	"github.com/relay/relay/stream"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m)) }

// patientTest is a test whose context has patient limits.
type patientTest struct{ testing.TB }

func (p patientTest) Context() context.Context { return sandbox.Patient(p.TB) }

// start is relaytest.Start for a relay with patient limits.
func start(t testing.TB, cfg pipeline.Config) *relaytest.Relay {
	t.Helper()
	return relaytest.Start(patientTest{t}, cfg)
}

// failingTest is a test that is meant to fail.
type failingTest struct {
	testing.TB
	failure string
}

func (d *failingTest) Failed() bool { return d.failure != "" }

func (d *failingTest) Fatalf(format string, args ...any) {
	d.failure = fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func fails(t *testing.T, want string, test func(testing.TB)) {
	t.Helper()
	d := &failingTest{TB: t}
	var wg sync.WaitGroup
	wg.Go(func() { test(d) })
	wg.Wait()
	if !strings.Contains(d.failure, want) {
		t.Errorf("the failure is %q, want %q", d.failure, want)
	}
}

func connect(t *testing.T, url string) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(context.WithoutCancel(t.Context())) })
	return conn
}

// exec returns the number of rows of the last statement.
func exec(t *testing.T, conn *pgx.Conn, statements string) int64 {
	t.Helper()
	tag, err := conn.Exec(t.Context(), statements)
	if err != nil {
		t.Fatal(err)
	}
	return tag.RowsAffected()
}

func TestWritten(t *testing.T) {
	url := sandbox.Database(t)
	conn := connect(t, url)
	add := func(topic string) string {
		return `INSERT INTO outbox (topic, payload) VALUES ('` + topic + `', '"x"');`
	}
	exec(t, conn, `CREATE TABLE outbox (id serial, topic text, payload jsonb);`+add("before")+
		`CREATE TABLE "O" (id text, aggregatetype text, aggregateid text, sequence bigint, headers text, payload bytea, o bigint, n int)`)
	tx, err := conn.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	fails(t, "wrote []", func(t testing.TB) { relaytest.RequireEvent(t, tx, "before") })
	exec(t, conn, add("twice"))
	exec(t, connect(t, url), add("concurrent"))
	exec(t, conn, "SAVEPOINT s;"+add("undone")+"ROLLBACK TO s;"+add("nested")+"RELEASE s;"+add("twice"))
	fails(t, `wrote ["twice" "nested" "twice"]`, func(t testing.TB) { relaytest.RequireEvent(t, tx, "twice") })
	fails(t, "want a transaction", func(t testing.TB) { relaytest.Written(t, conn, outbox.Writer{}) })
	if e := relaytest.RequireEvent(t, tx, "nested"); e.ID != "5" || string(e.Payload) != `"x"` {
		t.Errorf("%+v", e)
	}

	w := outbox.Writer{Table: outbox.Table{Name: "O"}, PayloadType: "bytea", Layout: outbox.DebeziumLayout()}
	want := []outbox.Draft{{
		ID: "a", Topic: "t", AggregateID: "7", Sequence: 1<<53 + 1, Headers: outbox.Carrier{"k": "v"},
		Payload: []byte(strings.Repeat("\x00\xff", 100)), Columns: map[string]any{"o": "9007199254740993"},
	}}
	_, err = w.Insert(t.Context(), tx, want...)
	if diff := cmp.Diff(want, relaytest.Written(t, tx, w)); diff != "" || err != nil {
		t.Error(diff, err)
	}
}

func TestStart(t *testing.T) {
	cfg := pipeline.Config{DatabaseURL: sandbox.Database(t), NATS: stream.ConnConfig{URL: sandbox.JetStream(t).URL()}}
	conn := connect(t, cfg.DatabaseURL)
	t.Run("publishes what has committed", func(t *testing.T) {
		relay := start(t, cfg)
		t.Run("and does not share its stream", func(t *testing.T) { fails(t, "it exists", func(t testing.TB) { start(t, cfg) }) })
		for _, events := range []int{30, 0, 1} {
			exec(t, conn, fmt.Sprintf(`SET synchronous_commit = off;
				INSERT INTO outbox (topic, payload, aggregate_id, sequence) SELECT 't', to_jsonb(n), 'a', n FROM generate_series(1, %d) n`, events))
			got := relay.Published(t)
			if len(got) != events {
				t.Fatalf("%d messages, want %d", len(got), events)
			}
			for i, m := range got {
				if string(m.Data) != fmt.Sprint(i+1) || m.Sequence != int64(i+1) || m.Subject != "outbox.t" || m.AggregateID != "a" || m.CommittedAt.IsZero() {
					t.Errorf("message %d: %+v", i+1, m)
				}
			}
		}
	})
	t.Run("starts afresh, and reports a poison event", func(t *testing.T) {
		fails(t, "can never be stored", func(d testing.TB) {
			relay := start(d, cfg)
			if old := relay.Published(d); len(old) > 0 {
				t.Errorf("%d messages of the test before", len(old))
			}
			exec(t, conn, `ALTER TABLE outbox RENAME topic TO checked; ALTER TABLE outbox ADD topic text;
				INSERT INTO outbox (checked, topic, payload) VALUES ('t', 'a b', '1')`)
			relay.Published(d)
		})
	})
	if n := exec(t, conn, `SELECT FROM pg_replication_slots UNION ALL SELECT FROM pg_publication`); n > 0 {
		t.Errorf("%d slots and publications are left", n)
	}
}

func TestDeliverTwice(t *testing.T) {
	conn := connect(t, sandbox.Database(t))
	exec(t, conn, `CREATE TABLE effects (id text)`)
	mails := ""
	handle := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		if mails += m.ID; strings.HasSuffix(mails, "cc") {
			return errors.New("sent already")
		}
		_, err := tx.Exec(ctx, `INSERT INTO effects VALUES ($1)`, m.ID)
		return err
	}
	relaytest.DeliverTwice(t, conn, handle, inbox.Message{ID: "a"}, inbox.Message{ID: "b"})
	fails(t, `delivery 2 of event "c"`, func(t testing.TB) { relaytest.DeliverTwice(t, conn, handle, inbox.Message{ID: "c"}) })
	fails(t, "no message", func(t testing.TB) { relaytest.DeliverTwice(t, conn, handle) })
	if n := exec(t, conn, `SELECT FROM effects`); n != 2 || mails != "aabbcc" {
		t.Errorf("%d effects inside the transaction, %q outside", n, mails)
	}
}
