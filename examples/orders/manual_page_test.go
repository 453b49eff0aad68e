package main

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// page is the text of a page of the manual.
type page string

func readPage(t *testing.T, name string) page {
	t.Helper()
	text, err := os.ReadFile("../../docs/" + name)
	check(t, err)
	return page(text)
}

// block returns the first code block that contains a text.
func (p page) block(t *testing.T, with string) string {
	t.Helper()
	return reference.BlockWith(t, string(p), with)
}

// table returns the rows of the table whose header begins with a text. Each row is the list of its code spans.
func (p page) table(t *testing.T, header string) (rows [][]string) {
	t.Helper()
	found := regexp.MustCompile(`(?m)^` + regexp.QuoteMeta(header) + `.*\n.*\n((?:\|.*\n)+)`).FindStringSubmatch(string(p))
	if found == nil {
		t.Fatalf("the page has no table that begins with %q", header)
	}
	for line := range strings.Lines(found[1]) {
		var spans []string
		for _, span := range regexp.MustCompile("`(.*?)`").FindAllStringSubmatch(line, -1) {
			spans = append(spans, span[1])
		}
		rows = append(rows, spans)
	}
	return rows
}

func column(t *testing.T, conn *pgx.Conn, query string, args ...any) []string {
	t.Helper()
	rows, err := conn.Query(t.Context(), query, args...)
	check(t, err)
	values, err := pgx.CollectRows(rows, pgx.RowTo[string])
	check(t, err)
	return values
}

// columnsOf describes each column of a table as the system catalog has it.
func columnsOf(t *testing.T, conn *pgx.Conn, table string) []string {
	t.Helper()
	return column(t, conn, `SELECT concat_ws(' ', attname, atttypid::regtype, CASE WHEN attnotnull THEN 'NOT NULL' END,
			(SELECT 'DEFAULT ' || pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = attrelid AND adnum = attnum),
			(SELECT 'PRIMARY KEY' FROM pg_index WHERE indrelid = attrelid AND indisprimary AND attnum = ANY (indkey)))
		FROM pg_attribute WHERE attrelid = $1::text::regclass AND attnum > 0 ORDER BY attnum`, table)
}

func TestManualShowsTheColumns(t *testing.T) {
	t.Parallel()
	w := harness.New(t, harness.Config{ProductionTimeouts: true, NoSlot: true})

	var definitions []string
	for _, row := range readPage(t, "producing.md").table(t, "| column | definition |") {
		definitions = append(definitions, row[0]+" "+row[1])
	}
	w.Exec("CREATE TABLE shown (" + strings.Join(definitions, ", ") + ")")
	shown, created := columnsOf(t, w.Conn, "shown"), columnsOf(t, w.Conn, "outbox")
	if !slices.Equal(shown, created) {
		t.Errorf("producing.md shows the columns %q, and relay creates %q", shown, created)
	}

	w.Exec(inbox.DDL())
	for _, row := range readPage(t, "any-language.md").table(t, "| table | columns |") {
		created := column(t, w.Conn, `SELECT attname || ' ' || replace(atttypid::regtype::text, 'timestamp with time zone', 'timestamptz')
			FROM pg_attribute WHERE attrelid = $1::text::regclass AND attnum > 0 ORDER BY attnum`, row[0])
		if !slices.Equal(row[1:], created) {
			t.Errorf("any-language.md shows the columns %q of %s, and relay creates %q", row[1:], row[0], created)
		}
	}
}

// TestConsumerOfTheManual runs the claim of any-language.md, which the introduction repeats.
func TestManualHasOneClaim(t *testing.T) {
	t.Parallel()
	const start = "INSERT INTO processed_events"
	claim := readPage(t, "any-language.md").block(t, start)
	if !strings.Contains(readPage(t, "consuming.md").block(t, start), claim) {
		t.Errorf("consuming.md lacks %s", claim)
	}
}

func TestManualListsThePermissions(t *testing.T) {
	t.Parallel()
	broker := sandbox.NATSWithPermissions(t, reference.Checklist(t, nil))
	isRefused := func(subject string) bool {
		ignore := func(*nats.Conn, *nats.Subscription, error) {}
		nc, err := nats.Connect(broker.URL(), nats.UserInfo("shipping", "secret"), nats.ErrorHandler(ignore))
		check(t, err)
		defer nc.Close()
		check(t, nc.Publish(strings.ReplaceAll(subject, ">", "1"), nil))
		check(t, nc.FlushTimeout(sandbox.Stretch(harness.Limit))) // a refusal arrives before the response to this ping
		return nc.LastError() != nil
	}
	manual := readPage(t, "any-language.md")
	for _, row := range manual.table(t, "| to | the client publishes to |") {
		if isRefused(row[0]) {
			t.Errorf("the checklist does not allow %s", row[0])
		}
	}
	for _, row := range manual.table(t, "| refused request |") {
		if !isRefused(row[0]) {
			t.Errorf("the checklist allows %s", row[0])
		}
	}
}

// JDBC binds parameters by their position, and declares each string as varchar.
func TestManualSuitsStrictDrivers(t *testing.T) {
	t.Parallel()
	conn, err := pgx.Connect(t.Context(), sandbox.Database(t))
	check(t, err)
	defer conn.Close(t.Context())
	_, err = conn.Exec(t.Context(), inbox.DDL())
	check(t, err)

	r := readRecipe(t, readPage(t, "any-language.md"))
	for statement, types := range map[string]string{
		r.claim:       "varchar",
		r.renew:       "varchar",
		r.storeDead:   "varchar, bigint, varchar, varchar, bytea, varchar, bigint",
		r.takeRequest: "varchar",
		r.endRequest:  "varchar, varchar",
	} {
		for i, parameter := range regexp.MustCompile(`\$\d+`).FindAllString(statement, -1) {
			if parameter != fmt.Sprint("$", i+1) {
				t.Errorf("%s is at position %d of %s", parameter, i+1, statement)
			}
		}
		if _, err := conn.Exec(t.Context(), "PREPARE s ("+types+") AS "+statement+" DEALLOCATE s"); err != nil {
			t.Errorf("%s: %v", statement, err)
		}
	}
}
