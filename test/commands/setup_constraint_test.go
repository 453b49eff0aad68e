package commands

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/sandbox"
)

// constraintFix runs a printed relay doctor, and returns its statement for the table's constraint.
func (w *world) constraintFix(line string) string {
	w.t.Helper()
	got := relay(w.t, w.env, "", append(shellArguments(w.t, line), "--json")...)
	var report checkup.DoctorReport
	if err := json.Unmarshal([]byte(got.stdout), &report); err != nil {
		w.t.Fatalf("%v: %+v", err, got)
	}
	i := slices.IndexFunc(report.Checks, func(c checkup.DoctorCheck) bool { return c.About == "table_check" })
	if i < 0 {
		w.t.Fatalf("doctor says nothing of the constraint: %s", got.stdout)
	}
	return report.Checks[i].Fix
}

func TestSetupWarnsOfAConstraintThatDoesNotCoverTheSubject(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct{ column, before, after, poison string }{
		"a new column":     {column: "text NOT NULL", before: "{topic}", poison: "'example.com'"},
		"no longer last":   {column: "text NOT NULL", before: "{topic}.{tenant}", poison: "'example.com'"},
		"a nullable value": {column: "integer", before: "{topic}", poison: "NULL"},
		"no constraint": {
			column: "text NOT NULL", before: "{tenant}.{topic}", poison: "'example.com'",
			after: "ALTER TABLE outbox DROP CONSTRAINT relay_can_store",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newBareWorld(t, sandbox.Database(t), sandbox.JetStream(t).URL())
			w.must("outbox create")
			w.exec("ALTER TABLE outbox ADD COLUMN tenant " + c.column)
			subject := " --subject " + w.slot + "."
			w.script(w.constraintFix("relay doctor --table outbox" + subject + c.before))
			omits(t, w.must("setup"+subject+c.before), "table_unchecked")
			if c.after != "" {
				w.exec(c.after)
			}

			w.env = w.without("RELAY_SUBJECT")
			changed := w.must("setup --change-setup" + subject + "{tenant}.{topic}")
			shows(t, changed, "code=table_unchecked")
			w.script(w.constraintFix(printed(t, changed, "relay doctor")))
			insert := "INSERT INTO outbox (topic, payload, tenant) VALUES ('a', '{}', " + c.poison + ")"
			if _, err := w.conn.Exec(t.Context(), insert); err == nil {
				t.Error("the table takes a poison event after the fix")
			}
			omits(t, w.must("setup"), "table_unchecked")
		})
	}
}

func TestSetupNamesTheDDLForASubjectWithAColumnOfTheUser(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string]string{"plain": "", "function": " --check-function --ordered-ids"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if flags != "" {
				sandbox.Long(t)
			}
			w := newBareWorld(t, sandbox.Database(t), sandbox.JetStream(t).URL())
			setup := "setup --table events --subject " + w.slot + ".{tenant}.{user}.{topic}" + flags // user is a keyword
			ddl := paste(t, w.env, printed(t, relay(t, w.env, setup), "relay outbox ddl"))
			if flags != "" {
				shows(t, ddl, "CREATE OR REPLACE FUNCTION", "clock_timestamp()) * 1000")
			}
			w.script(ddl.stdout)
			omits(t, w.must(setup), "WARN")

			const insert = `INSERT INTO events (topic, payload, tenant, "user") VALUES ('a', '{}', $1, 'ann')`
			w.exec(insert, "acme")
			if _, err := w.conn.Exec(t.Context(), insert, "example.com"); err == nil {
				t.Error("the table takes a tenant with a dot")
			}
		})
	}
}

func TestDDLHasTheColumnsOfTheSubject(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newBareWorld(t, sandbox.Database(t), sandbox.JetStream(t).URL())
	for _, flags := range []string{
		"--table a --subject shop.{tenant}.{topic}",
		"--table b --subject shop.{tenant}.{topic} --partition-by day --check-function",
		"--table c --subject shop.{schema}.{partition:4}.{Tenant}.{aggregate_id}.{topic}.{Tenant}",
	} {
		w.script(w.must("outbox ddl " + flags).stdout)
	}
}

// relay outbox ddl prints a CREATE TABLE with relay's columns and those of the subject, which helps with no other table.
func TestFixForAnUnfitTableSuitsTheTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newBareWorld(t, sandbox.Database(t), sandbox.JetStream(t).URL())
	w.exec("CREATE TABLE narrow (id uuid)")
	w.exec("CREATE VIEW shown AS SELECT 1 AS id")
	for _, command := range []string{"outbox create --table narrow", "outbox create --table shown"} {
		got := relay(t, w.env, command)
		shows(t, got, "choose another name with --table, or compare")
		omits(t, got, "create the table yourself")
		shows(t, paste(t, w.env, printed(t, got, "relay outbox ddl")), "CREATE TABLE")
	}
	for _, flags := range []string{"--column payload=body", "--header Tenant={tenant}", "--layout debezium"} {
		got := relay(t, w.env, "setup --table missing "+flags)
		shows(t, got, "does not exist", "create the table yourself")
		omits(t, got, "relay outbox ddl")
	}
}

// doctor prints no statement while a row would violate the constraint, and a relay can park a poison event.
func TestWarningOfAMissingConstraintPromisesNoMoreThanHolds(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	w.exec("ALTER TABLE outbox DROP CONSTRAINT relay_can_store")
	w.exec("INSERT INTO outbox (topic, payload) VALUES ('a b', '{}')")
	got := w.must("setup")
	shows(t, got, "code=table_unchecked", "by default")
	omits(t, got, "prints the statement")
	shows(t, result{stdout: w.constraintFix(printed(t, got, "relay doctor"))}, "correct or delete such rows")
}

// Relays of an earlier release may still run, and they depend on the old rules.
func TestSetupCallsAnOutdatedConstraintOutdated(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	w.exec(`ALTER TABLE outbox DROP CONSTRAINT relay_can_store, ADD CONSTRAINT relay_can_store
		CHECK (NOT jsonb_path_exists(headers, '$.keyvalue() ? (@.key like_regex "^(nats|relay)-" flag "i")'))`)
	got := w.must("setup")
	shows(t, got, "code=table_unchecked", "of an earlier release", "once all relays are upgraded")
	omits(t, got, "it was altered")
}

func TestSetupTestsTheTablesBehindOneThatItCannotTest(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newBareWorld(t, sandbox.Database(t), sandbox.JetStream(t).URL())
	const tables = " --table a --table b"
	w.must("outbox create" + tables)
	// The made-up rows have topics that are no numbers.
	w.exec("ALTER TABLE a DROP CONSTRAINT relay_can_store, ADD CONSTRAINT relay_can_store CHECK (topic::int > 0)")
	w.exec("ALTER TABLE b DROP CONSTRAINT relay_can_store")
	shows(t, w.must("setup"+tables), "table=public.a", "public.b takes rows")
}
