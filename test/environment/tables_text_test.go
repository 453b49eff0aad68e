package environment

import (
	"fmt"
	"testing"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// Messages do not depend on the session's output settings. The user's own SQL keeps the session's time zone.
func TestColumnTextIgnoresSessionSettings(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := fixture.NewExistingOutbox(t, fixture.OtherTable{
		Zone: "Asia/Tokyo",
		DDL: `(id uuid PRIMARY KEY, payload text, at timestamptz, times timestamptz[], day date, span interval, ratio float8,
				created_at timestamptz DEFAULT now());
			CREATE TABLE deletions (zone text);
			CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
				$$ BEGIN INSERT INTO deletions VALUES (current_setting('timezone')); RETURN NULL; END $$;
			CREATE TRIGGER note AFTER DELETE ON outbox FOR EACH ROW EXECUTE FUNCTION note()`,
		Values:      `$id, $body, '2024-03-01 23:30Z', '{2024-03-01 23:30Z}', '2024-03-01', '90 min', 0.123456789`,
		WantSubject: "outbox.2024-03-01",
		WantHeaders: map[string]string{"All": `2024-03-01 23:30:00+00 {"2024-03-01 23:30:00+00"} 01:30:00 0.123456789`},
	})
	for _, setting := range []string{"DateStyle = German", "IntervalStyle = iso_8601", "extra_float_digits = -12"} {
		n.Exec(fmt.Sprintf("ALTER DATABASE %s SET %s", n.Conn.Config().Database, setting))
	}
	n.Env = append(n.Env, "RELAY_SUBJECT=outbox.{day}", "RELAY_HEADER=All={at} {times} {span} {ratio}")
	n.Write(0)
	setUp(n)
	n.Write(1)
	n.Deliver()
	expectEvents(n, 1)

	n.Exec(`SELECT pg_drop_replication_slot($1)`, n.Slot)
	n.Write(2)
	n.Expect(0, "relay repair --yes --where", "at = '2024-03-01 23:30'")
	expectEvents(n, 1, 2)
	n.Expect(0, "relay repair --yes --where", "at = '02.03.2024 08:30'")
	expectEvents(n, 1, 2, 0)

	prune(n)
	var zones string
	err := n.Conn.QueryRow(t.Context(), `SELECT string_agg(DISTINCT zone, ' ') FROM deletions`).Scan(&zones)
	if err != nil || zones != n.Zone {
		t.Errorf("the trigger ran in %q, %v", zones, err)
	}
}

func TestDoctorJudgesProposedColumns(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	n := fixture.NewExistingOutbox(t, fixture.OtherTable{DDL: `(id serial PRIMARY KEY, message_id uuid NOT NULL, kind text, body text)`})
	fixes := n.Fixes(3, "relay doctor")
	harness.Says(t, "the line", fixes[finding.SlotMissing], "id=message_id", "topic=kind")
	harness.Says(t, "the index", fixes[finding.IDNotUnique], "message_id")
	harness.Says(t, "the constraint", fixes[finding.ColumnNullable], "kind")
	if _, found := fixes[finding.IDNotUUID]; found {
		t.Error("doctor warns of an id column that its line does not use")
	}
}
