package commands

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/human"
)

// productionFinding returns the finding of doctor --production with a code, or the zero Finding.
func (w *world) productionFinding(code finding.Code) finding.Finding {
	w.t.Helper()
	var report struct{ Checks finding.List }
	got := relay(w.t, w.env, "doctor --production --json")
	if err := json.Unmarshal([]byte(got.stdout), &report); err != nil {
		w.t.Fatalf("%v: %+v", err, got)
	}
	for _, f := range report.Checks {
		if f.Code == code {
			return f
		}
	}
	return finding.Finding{}
}

func (w *world) pasteSQLOf(fix string) {
	w.t.Helper()
	for _, line := range human.Lines(fix) {
		if human.IsSQL(line) {
			w.script(line)
		}
	}
}

// Each warning is held against what PostgreSQL does at a deletion.
func TestDoctorWarnsOfForeignKeys(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	for _, action := range []string{
		"", "ON DELETE CASCADE", "ON DELETE SET NULL", "ON DELETE SET NULL NOT NULL",
		"ON DELETE SET DEFAULT", "ON DELETE SET DEFAULT DEFAULT gen_random_uuid()",
	} {
		w.insert(1)
		w.script(`CREATE TABLE "Jobs" (event uuid CONSTRAINT "it's a key" REFERENCES outbox ` + action + `);
			INSERT INTO "Jobs" SELECT id FROM outbox`)
		found := w.productionFinding(finding.TableReferenced)
		omits(t, w.must("doctor"), "foreign key")

		_, refused := w.conn.Exec(t.Context(), `DELETE FROM outbox`)
		left, err := w.conn.Exec(t.Context(), `SELECT FROM "Jobs"`)
		if err != nil {
			t.Fatal(err)
		}
		saysStops := strings.Contains(found.Text, "stops")
		saysDeletes := strings.Contains(found.Text, "deletes")
		if saysStops != (refused != nil) || saysDeletes != (left.RowsAffected() == 0) {
			t.Errorf("%s: doctor says %q; the deletion leaves %d jobs: %v", action, found.Text, left.RowsAffected(), refused)
		}
		w.pasteSQLOf(found.Fix)
		if after := w.productionFinding(finding.TableReferenced); after.Text != "" {
			t.Errorf("%s, after the fix: %s", action, after.Text)
		}
		w.exec(`DROP TABLE "Jobs"`)
	}
}

func TestDoctorNamesAForeignKeyOnceForAllPartitions(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t, "--partition-by day")
	w.exec(`CREATE TABLE jobs (id uuid, at timestamptz, FOREIGN KEY (id, at) REFERENCES outbox (id, created_at) ON DELETE SET NULL)`)
	if found := w.productionFinding(finding.TableReferenced); strings.Count(found.Text, "retention stops") != 1 {
		t.Errorf("%+v", found)
	}
}

// The table is in a schema of its own, has partitions by hash, and at first no time.
func TestFixesLetRetentionRun(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newBareWorld(t, sandbox.Database(t), sandbox.JetStream(t).URL())
	w.script(`CREATE SCHEMA booking;
		CREATE TABLE booking.events (id uuid PRIMARY KEY, topic text NOT NULL, payload jsonb NOT NULL) PARTITION BY HASH (id);
		CREATE TABLE booking.events_0 PARTITION OF booking.events FOR VALUES WITH (MODULUS 1, REMAINDER 0)`)
	w.must("setup --table booking.events")
	omits(t, w.must("doctor"), "age of")
	shows(t, result{stdout: w.productionFinding(finding.RetentionOff).Text}, "nothing tells the age")
	w.pasteSQLOf(w.productionFinding(finding.TimeMissing).Fix)

	w.useRoleWithoutTables()
	w.exec(`INSERT INTO booking.events VALUES (gen_random_uuid(), 'order', '{}', now() - interval '4 days')`)
	w.startRelay()

	const prune = "outbox prune --older-than 72h"
	_, fix, _ := strings.Cut(relay(t, w.env, prune).stderr, "in psql: ")
	w.pasteSQLOf(fix)
	found := w.productionFinding(finding.RetentionOff)
	shows(t, result{stdout: found.Text}, "may not delete rows of booking.events_0")
	shows(t, relay(t, w.env, prune), "permission denied for table events_0")
	w.pasteSQLOf(found.Fix)
	shows(t, w.must(prune), "1 row")
}

// useRoleWithoutTables gives the commands a role that has only REPLICATION and relay_state.
func (w *world) useRoleWithoutTables() string {
	role := sandbox.Name(w.t)
	w.script(`CREATE ROLE ` + role + ` LOGIN REPLICATION PASSWORD 'secret';` + state.GrantSQL(role))
	address, err := url.Parse(w.database)
	if err != nil {
		w.t.Fatal(err)
	}
	address.User = url.UserPassword(role, "secret")
	w.env = append(w.env, "DATABASE_URL="+address.String())
	return role
}

func TestDoctorWarnsOfPartitionsThatRetentionCannotDrop(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newBareWorld(t, sandbox.Database(t), sandbox.JetStream(t).URL())
	w.script(`CREATE TABLE outbox (id uuid NOT NULL, topic text NOT NULL, payload jsonb NOT NULL, created_at timestamptz NOT NULL)
			PARTITION BY RANGE (created_at);
		CREATE TABLE january PARTITION OF outbox FOR VALUES FROM ('2020-01-01') TO ('2020-02-01');
		CREATE TABLE rest PARTITION OF outbox FOR VALUES FROM ('2020-02-01') TO (MAXVALUE)`)
	w.must("setup")
	role := w.useRoleWithoutTables()
	w.exec(`GRANT SELECT, DELETE ON outbox TO ` + role)
	shows(t, result{stdout: w.productionFinding(finding.RetentionOff).Text},
		"may not drop the partitions of public.outbox", "may not delete rows of public.rest")
	for _, table := range []string{"outbox", "january", "rest"} {
		w.exec(`ALTER TABLE ` + table + ` OWNER TO ` + role)
	}
	if found := w.productionFinding(finding.RetentionOff); found.Text != "" {
		t.Error(found.Text)
	}
	w.script(`CREATE SCHEMA old; ALTER TABLE january SET SCHEMA old`)
	shows(t, result{stdout: w.productionFinding(finding.RetentionOff).Fix}, `GRANT USAGE ON SCHEMA "old"`)
}
