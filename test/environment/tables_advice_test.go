package environment

import (
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

var setupLine = regexp.MustCompile(`relay setup.*`)

// Nothing tells the format of a text column in an empty table. Once it has headers, doctor's line sends them.
func TestOtherTables_UnsentHeaders(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := fixture.NewExistingOutbox(t, fixture.OtherTable{
		DDL:    `(messageid text PRIMARY KEY, topic text NOT NULL, headerbag text, body text, aggregate_id text)`,
		Values: `$id, 'a', '{"tenant": "x"}', $body`, WantSubject: "outbox.a", WantHeaders: map[string]string{"tenant": "x"},
	})
	fixes := n.Fixes(3, "relay doctor")
	harness.Says(t, "doctor", fixes[finding.ColumnUnsent], "--column headers=headerbag")
	harness.Says(t, "setup", n.Expect(0, fixes[finding.SlotMissing]), "column_unsent")
	n.Write(1)
	n.Expect(0, setupLine.FindString(n.Fixes(0, "relay doctor")[finding.ColumnUnsent]))
	n.Deliver()
	expectEvents(n, 1)
	if fix, warned := n.Fixes(0, "relay doctor")[finding.ColumnUnsent]; warned {
		t.Errorf("all is sent, but doctor advises: %s", fix)
	}
}

// Without the column type, a creation and a deletion would have the same message.
func TestOtherTables_UnsentType(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	table := fixture.OtherTable{
		DDL:    `(id uuid PRIMARY KEY, topic text NOT NULL, type text, payload text, aggregate_id text)`,
		Values: `$id, 'a', 'Deleted', $body`, WantSubject: "outbox.a", WantHeaders: map[string]string{"Type": "Deleted"},
	}
	ignored := fixture.NewExistingOutbox(t, table)
	harness.Says(t, "doctor", ignored.Expect(3, "relay doctor --subject 'outbox.{type}'"), "column topic of public.outbox may name")
	warning := ignored.Expect(0, "relay setup")
	harness.Says(t, "setup", warning, "column_unsent")
	if text := ignored.Expect(0, "relay setup") + ignored.Expect(0, "relay doctor"); strings.Contains(text, "kind of event") {
		t.Errorf("an existing set-up gets the warning:\n%s", text)
	}
	// The setup that has warned has also stored the layout, and its advice must work after that.
	advice := regexp.MustCompile(`if consumers need it.*`).FindString(warning)
	flags := strings.Join(regexp.MustCompile(`--[\w-]+( '.*')?`).FindAllString(advice, -1), " ")
	ignored.Expect(0, "relay setup "+strings.Replace(flags, "NAME", "Type", 1))
	ignored.Write(1)
	ignored.Deliver()
	expectEvents(ignored, 1)

	n := fixture.NewExistingOutbox(t, table)
	_, header, _ := strings.Cut(n.Fixes(3, "relay doctor")[finding.ColumnUnsent], "--header ")
	if text := n.Expect(0, "relay setup --header "+strings.Replace(header, "NAME", "Type", 1)); strings.Contains(text, "column_unsent") {
		t.Errorf("all is sent, but setup warns:\n%s", text)
	}
	n.Write(1)
	n.Deliver()
	expectEvents(n, 1)
}

func TestOtherTables_NoLineWithoutPayload(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := fixture.NewExistingOutbox(t, fixture.OtherTable{DDL: `(id uuid PRIMARY KEY, topic text NOT NULL, amount int)`})
	if text := n.Expect(3, "relay doctor"); regexp.MustCompile(`(?m)^\s*relay setup`).MatchString(text) {
		t.Errorf("setup would refuse the table:\n%s", text)
	}
	harness.Says(t, "doctor", n.Fixes(3, "relay doctor")[finding.SlotMissing], "--column payload=NAME")
}

func TestOtherTables_DefaultTopic(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := fixture.NewExistingOutbox(t, fixture.OtherTable{
		DDL:    `(id varchar(36) PRIMARY KEY, invocation text, topic varchar(250) NOT NULL DEFAULT '*')`,
		Values: `$id, $body`, WantSubject: "outbox.outbox", WantHeaders: map[string]string{"Type": "*"},
	})
	setUp(n)
	n.Write(1)
	n.Deliver()
	expectEvents(n, 1)
}

// Slots of all databases share one namespace.
func TestOtherTables_SlotNameTaken(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := fixture.NewExistingOutbox(t, fixture.OtherTable{DDL: `(messageid text PRIMARY KEY, topic text NOT NULL, body text)`})
	other, err := pgx.Connect(t.Context(), sandbox.Database(t))
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close(t.Context())
	if _, err := other.Exec(t.Context(), `SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, n.Slot); err != nil {
		t.Fatal(err)
	}
	fixes := n.Fixes(3, "relay doctor")
	line := fixes[finding.SlotWrongDatabase]
	if fixes[finding.ColumnMissing] != line {
		t.Errorf("want one line for columns and slot: %q", fixes)
	}
	harness.Says(t, "setup", n.Expect(1, "relay setup"), line)
	n.Expect(0, line)
}

// The stream has events under the slot's name, but of another database.
func TestOtherTables_SlotNameAndStreamTaken(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := fixture.NewExistingOutbox(t, fixture.OtherTable{DDL: `(id uuid PRIMARY KEY, topic text NOT NULL, payload text)`, Values: `$id, 'a', $body`})
	n.Expect(0, "relay setup")
	n.Write(1)
	n.Deliver()
	other := fixture.NewExistingOutbox(t, fixture.OtherTable{DDL: `(messageid text PRIMARY KEY, topic text NOT NULL, body text)`})
	other.Env = append(other.Env[:1], n.Env[1:]...)
	fixes := other.Fixes(3, "relay doctor")
	for _, code := range []finding.Code{finding.ColumnMissing, finding.PublicationMissing, finding.SlotWrongDatabase} {
		harness.Says(t, string(code), fixes[code], "relay setup --slot ", "_relay ", "--column payload=body")
	}
}

func TestOtherTables_RepairWithoutTimes(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := fixture.NewExistingOutbox(t, fixture.OtherTable{DDL: `(id uuid PRIMARY KEY, topic text NOT NULL, payload text)`, Values: `$id, 'a', $body`})
	n.Expect(0, "relay setup")
	n.Write(1)
	n.Deliver()
	n.Exec(`SELECT pg_drop_replication_slot($1)`, n.Slot)
	n.Write(2)
	n.Write(3)
	harness.Says(t, "the plan", n.Expect(0, "relay repair --dry-run"), "perhaps put 2 of them behind")
	harness.Says(t, "the plan", n.Expect(0, "relay repair --dry-run --json"), `"late": 0`, `"undated": 2`)
}

func TestOtherTables_PruneExplainsRecentCommits(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := fixture.NewExistingOutbox(t, fixture.OtherTable{
		DDL: `(id uuid PRIMARY KEY, topic text NOT NULL, payload text, created_at timestamp)`, Values: `$id, 'a', $body, '2020-01-01'`,
	})
	n.Expect(0, "relay setup")
	n.Write(1)
	n.Write(2)
	n.Deliver()
	harness.Says(t, "prune", n.Expect(0, "relay outbox prune --older-than 1d"), "0 rows", "2 rows stay as committed less than", "no time zone")
	harness.Says(t, "prune", n.Expect(0, "relay outbox prune --older-than 1d --json"), `"rows_committed_recently": 2`)
}

// An application that writes for Debezium usually deletes its rows at once, so an empty table does not show that
// nothing publishes it.
func TestOtherTables_SetupWarnsOfDebezium(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := fixture.NewExistingOutbox(t, fixture.OtherTable{
		DDL: `(id uuid PRIMARY KEY, aggregatetype text NOT NULL, aggregateid text, payload jsonb)`,
	})
	for _, doctor := range []string{"relay doctor", "relay doctor --layout debezium"} {
		harness.Says(t, doctor, n.Fixes(3, doctor)[finding.SlotMissing], "relay setup", "or Debezium publishes the table")
	}
}
