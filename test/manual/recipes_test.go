package manual

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

func TestRecipeSendsExpiredEventsAgain(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{ProductionTimeouts: true})
	s.CreatedAt = "'2026-03-02 12:00'::timestamptz + i * interval '1 s'"
	s.Deliver(3)
	s.CreatedAt = "now()"
	s.Deliver(1)
	s.ExpireAll()
	s.Repairs(0, "--where", "true")

	watcher, err := s.NC.SubscribeSync(s.Subjects())
	s.Must(err)
	s.Must(s.NC.Flush())
	before := s.LastSequence()
	s.Exec(recipe(s, "repair.md", "WITH again"))
	s.WaitConfirmed()
	for _, want := range fixture.EventIDs(1, 3) {
		m, err := watcher.NextMsg(harness.Limit)
		s.Must(err)
		if got := m.Header.Get("Nats-Msg-Id"); got != want {
			t.Errorf("relay has published %s, want %s", got, want)
		}
	}
	if stored := s.LastSequence() - before; stored != 3 {
		t.Errorf("the stream has stored %d events again, want 3", stored)
	}
	s.Expect(0, fixture.Reply{"missing": 0, "unknown": 0}, "verify")
}

func TestRecipeFindsAPersonsMessagesWithoutTheirRows(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{ProductionTimeouts: true})
	s.Exec(`INSERT INTO outbox (topic, payload, aggregate_id) SELECT 'a', '{}', 'customer-' || n FROM unnest(ARRAY[17, 170, 17, 1]) n`)
	s.Run()
	s.Exec(`DELETE FROM outbox`)

	page, err := os.ReadFile("../../docs/repair.md")
	s.Must(err)
	line := regexp.MustCompile(`(?m)^relay (tail .*) \| (.*)$`).FindStringSubmatch(string(page))
	if line == nil {
		t.Fatal("the page filters no relay tail")
	}
	filter := exec.CommandContext(t.Context(), "sh", "-c", line[2])
	filter.Stdin = strings.NewReader(s.MustDo(strings.Fields(line[1])...))
	found, err := filter.Output()
	s.Must(err)
	harness.Says(t, "the recipe", string(found), `"sequence":1,`, `"sequence":3,`)
	if n := strings.Count(string(found), "\n"); n != 2 {
		t.Errorf("%d messages, want 2:\n%s", n, found)
	}
}

func TestRecipeRaisesTheWALLimit(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.PostgresOf(t, sandbox.PG(t).Major(), map[string]string{"max_slot_wal_keep_size": "100GB"})
	conn := sandbox.Connect(t, pg.URL("postgres"))
	defer conn.Close(t.Context())
	g := &guide{t: t}
	g.open("runbook.md", "Slot danger")
	query, reload, found := strings.Cut(strings.Join(g.sqlBlock(), "\n"), `\gexec \\`)
	if !found {
		t.Fatal(`without \\, psql takes the next line of a pasted block for arguments of \gexec`)
	}

	// psql's \gexec runs the statement that the query returns.
	var statement string
	g.must(conn.QueryRow(t.Context(), query).Scan(&statement))
	g.execAt(pg.URL("postgres"), statement, reload)
	sandbox.WaitFor(t, harness.Limit, "the limit has doubled", func() (bool, error) {
		var limit string
		err := conn.QueryRow(t.Context(), "SHOW max_slot_wal_keep_size").Scan(&limit)
		return limit == "200GB", err
	})
}

func TestRecipeEmptiesEveryTableOfTheInbox(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := fixture.NewScene(t, harness.Config{ProductionTimeouts: true, NoSlot: true, DDL: []string{}})
	s.Exec(s.MustDo("outbox", "ddl", "--inbox"))
	s.Exec(recipe(s, "development.md", "TRUNCATE"))
	// TRUNCATE gives a table a new file.
	if kept := s.Text(`SELECT coalesce(string_agg(relname, ' '), '') FROM pg_class
		WHERE relnamespace = 'public'::regnamespace AND relkind = 'r' AND relfilenode = oid`); kept != "" {
		t.Errorf("the statement leaves out %s", kept)
	}
}
