package manual

import (
	"errors"
	"maps"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/reference"
	"github.com/relay/relay/test/rig"
)

// inboxRows has a service without trouble, a service with a row in each table, and a Name that has left only a held
// event, which is not due yet.
const inboxRows = `
	INSERT INTO inbox_consumers VALUES ('OUTBOX', 'billing', 'billing'), ('OUTBOX', 'shipping-0', 'shipping'), ('OUTBOX', 'shipping-1', 'shipping');
	INSERT INTO inbox_dead SELECT 'shipping', n, 'OUTBOX', n, 'outbox.order', '{}', 'secret', 'failed', 20 FROM generate_series(1, 2) n;
	INSERT INTO inbox_expired VALUES ('shipping', 'OUTBOX', 'shipping-0', 1, 9);
	INSERT INTO inbox_held (consumer, aggregate_id, event_id, stream, stream_sequence, subject, headers, payload, attempts, due_at)
	SELECT consumer, aggregate, id, 'OUTBOX', 1, 'outbox.order', '{}', 'secret', attempts, now() + due::interval
	FROM (VALUES ('shipping', 'order-42', 'first', 3, '1 day'), ('shipping', 'order-42', 'second', 0, '-2 days'),
		('shipping', 'order-7', 'other', 1, '-1 day'), ('mail', 'order-42', 'first', 1, '1 day')) v (consumer, aggregate, id, attempts, due)`

// inboxDatabase returns the URL of a database with the inbox's tables, and a connection to it.
func inboxDatabase(t testing.TB) (database string, conn *pgx.Conn) {
	t.Helper()
	database = sandbox.Database(t)
	conn, err := pgx.Connect(t.Context(), database)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.PgConn().Conn().Close() })
	mustExec(t, conn, inbox.DDL())
	return database, conn
}

func mustExec(t testing.TB, conn *pgx.Conn, sql string) {
	t.Helper()
	if _, err := conn.Exec(t.Context(), sql); err != nil {
		t.Fatal(err)
	}
}

// codeBlock returns the first block of a language in a text.
func codeBlock(t *testing.T, text, language string) string {
	t.Helper()
	block := regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindStringSubmatch(text)
	if block == nil {
		t.Fatalf("no block of %s in:\n%s", language, text)
	}
	return block[1]
}

// The real exporter runs the shipped query, with the manual's role and command, while no service runs.
func TestInboxQueryUnderTheExporter(t *testing.T) {
	t.Parallel()
	program := os.Getenv("RELAY_TEST_POSTGRES_EXPORTER")
	if program == "" {
		t.Skip("RELAY_TEST_POSTGRES_EXPORTER names no postgres_exporter; .ci/run builds one")
	}
	database, conn := inboxDatabase(t)
	mustExec(t, conn, inboxRows)
	steps := section(t, reference.ManualPage(t, "reference/alerts.md"), "postgres_exporter")
	role := sandbox.Name(t) // roles belong to the server, which other tests share
	admin, owner := role+"_admin", role+"_owner"
	mustExec(t, conn, `CREATE ROLE `+admin+` CREATEROLE; CREATE ROLE `+owner)
	for _, table := range []string{"inbox_consumers", "inbox_dead", "inbox_expired", "inbox_held"} {
		mustExec(t, conn, `ALTER TABLE `+table+` OWNER TO `+owner)
	}
	createRole, grant, _ := strings.Cut(strings.ReplaceAll(steps, "inbox_monitor", role), "\n2. ")
	mustExec(t, conn, `SET ROLE `+admin+`;`+codeBlock(t, createRole, "sql"))
	mustExec(t, conn, `SET ROLE `+owner+`;`+codeBlock(t, grant, "sql")+`RESET ROLE`)
	asRole, err := url.Parse(database)
	if err != nil {
		t.Fatal(err)
	}
	asRole.User = url.UserPassword(role, "secret")
	scrape := startExporter(t, program, codeBlock(t, steps, "sh"), asRole.String())

	got := scrape()
	const overdue = `inbox_held_overdue_seconds{consumer="shipping"`
	if days := got[overdue] / (24 * 3600); days < 2 || days > 2.1 {
		t.Errorf("the event of two days ago is overdue by %v s", got[overdue])
	}
	want := map[string]float64{}
	for _, consumer := range []string{"billing", "shipping", "mail"} {
		for _, gauge := range []string{"dead_letters", "expired_spans", "held_events", "held_overdue_seconds"} {
			want["inbox_"+gauge+`{consumer="`+consumer+`"`] = 0
		}
	}
	maps.Copy(want, map[string]float64{
		`inbox_dead_letters{consumer="shipping"`: 2, `inbox_expired_spans{consumer="shipping"`: 1,
		`inbox_held_events{consumer="shipping"`: 3, `inbox_held_events{consumer="mail"`: 1, overdue: got[overdue],
	})
	if !maps.Equal(got, want) {
		t.Errorf("\n got %v\nwant %v", got, want)
	}

	// The manual's rule for a failing exporter relies on the series being absent, and not stale or 0.
	mustExec(t, conn, `ALTER TABLE inbox_held ENABLE ROW LEVEL SECURITY`)
	if got := scrape(); len(got) > 0 {
		t.Errorf("although the held events are hidden from it, the exporter has %v", got)
	}

	mustExec(t, conn, `SET ROLE `+role)
	for _, secret := range []string{"payload FROM inbox_held", "payload FROM inbox_dead", "headers FROM inbox_held", "reason FROM inbox_dead"} {
		var refusal *pgconn.PgError
		if _, err := conn.Exec(t.Context(), "SELECT "+secret); !errors.As(err, &refusal) || refusal.Code != "42501" {
			t.Errorf("SELECT %s: %v", secret, err)
		}
	}
}

// startExporter runs the manual's command, and returns a function that scrapes the inbox's gauges. Their keys end with
// the label consumer.
func startExporter(t *testing.T, program, command, database string) (scrape func() map[string]float64) {
	t.Helper()
	address, err := sandbox.FreeAddr(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	flags := strings.Fields(strings.Replace(command, "inbox.queries.yml", "../../deploy/prometheus/inbox.queries.yml", 1))[1:]
	exporter, err := sandbox.StartProcess(t.Context(), sandbox.ProcessConfig{
		Path: program, Args: append(flags, "--web.listen-address="+address), Env: []string{"DATA_SOURCE_NAME=" + database},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = exporter.Close() })
	return func() map[string]float64 {
		var page string
		sandbox.WaitFor(t, time.Minute, "the exporter answers", func() (_ bool, err error) {
			_, page, err = rig.Call(t.Context(), sandbox.Patience, http.MethodGet, "http://"+address+"/metrics", "")
			return err == nil, err
		})
		gauges := map[string]float64{}
		for series, value := range rig.Series(page) {
			if key, _, _ := strings.Cut(series, ",server="); strings.HasPrefix(key, "inbox_") {
				gauges[key] = value
			}
		}
		return gauges
	}
}

// The runbook's statement leads from the alert to the event that holds the others up.
func TestRunbookFindsTheHeldEvent(t *testing.T) {
	t.Parallel()
	_, conn := inboxDatabase(t)
	mustExec(t, conn, inboxRows)
	_, steps, _ := strings.Cut(reference.ManualPage(t, "runbook.md"), "### Held events")
	var aggregate, first string
	var events, attempts int
	if err := conn.QueryRow(t.Context(), codeBlock(t, steps, "sql")).Scan(&aggregate, &events, nil, &first, &attempts); err != nil {
		t.Fatal(err)
	}
	if aggregate != "order-42" || events != 2 || first != "first" || attempts != 3 {
		t.Errorf("%s has %d events, and %s has failed %d times", aggregate, events, first, attempts)
	}
}

// BenchmarkInboxQuery times the shipped query beside a million held events of 1 KB. The query reads the whole of the
// three tables that it counts, which are normally almost empty, and never reads processed_events.
func BenchmarkInboxQuery(b *testing.B) {
	file, err := os.ReadFile("../../deploy/prometheus/inbox.queries.yml")
	if err != nil {
		b.Fatal(err)
	}
	query := regexp.MustCompile(`(?s)query: \|\n(.*)  metrics:`).FindSubmatch(file)[1]
	_, conn := inboxDatabase(b)
	mustExec(b, conn, `INSERT INTO inbox_held (consumer, aggregate_id, event_id, stream, stream_sequence, subject, headers, payload)
		SELECT 'shipping', n % 1000, gen_random_uuid(), 'OUTBOX', n, 'outbox.order', '{}', repeat('x', 1000)::bytea
		FROM generate_series(1, 1000000) n`)
	mustExec(b, conn, `VACUUM ANALYZE inbox_held`)
	for b.Loop() {
		mustExec(b, conn, string(query))
	}
}
