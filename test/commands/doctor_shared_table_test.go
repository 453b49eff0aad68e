package commands

import (
	"strings"
	"testing"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
)

// The application merges its pending events by a partial index, and no column has a usual name for the entity.
func TestDoctorAndSetupNameWhatTheApplicationReliesOn(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newBareWorld(t, sandbox.Database(t), sandbox.JetStream(t).URL())
	w.script(`CREATE TABLE outbox (id uuid PRIMARY KEY, topic text NOT NULL, payload jsonb, workflow text, status text);
		CREATE UNIQUE INDEX one_pending ON outbox (workflow) WHERE status = 'pending'`)
	warnings := []string{"one_pending", "aggregate_id"}
	shows(t, relay(t, w.env, "doctor"), warnings...)
	shows(t, w.must("setup"), warnings...)

	omits(t, w.must("doctor"), warnings...)
	omits(t, w.must("setup"), warnings...)
	if found := w.check("--production", "unique_keys"); found.Level != finding.Warn || !strings.Contains(found.Text, "one_pending") {
		t.Errorf("--production says %+v", found)
	}
}

func TestRelaysOwnTablesGetNoWarningOfKeysOrOrder(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, flags := range []string{"", "--ordered-ids --check-function", "--partition-by day", "--partition-by day --ordered-ids"} {
		w := newBareWorld(t, sandbox.Database(t), sandbox.JetStream(t).URL())
		w.must("outbox create " + flags)
		warnings := []string{"unique_key", "is the aggregate_id", "foreign_keys"}
		omits(t, relay(t, w.env, "doctor --production"), warnings...)
		omits(t, w.must("setup"), warnings...)
		omits(t, relay(t, w.env, "doctor --production"), warnings...)
	}
}

// Each warning is held against what PostgreSQL does at a deletion.
func TestDoctorWarnsOfACascadeIntoTheOutbox(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t, "--partition-by day")
	w.exec(`CREATE TABLE "Visits" (id text PRIMARY KEY)`)
	for _, action := range []string{"ON DELETE CASCADE", "ON DELETE SET NULL"} {
		w.script(`ALTER TABLE outbox ADD CONSTRAINT "it's a key" FOREIGN KEY (aggregate_id) REFERENCES "Visits" ` + action + `;
			INSERT INTO "Visits" VALUES ('1'); INSERT INTO outbox (topic, payload, aggregate_id) VALUES ('visit', '{}', '1')`)
		found := w.productionFinding(finding.TableReferenced)
		omits(t, w.must("doctor"), "foreign key")

		w.exec(`DELETE FROM "Visits"`)
		left, err := w.conn.Exec(t.Context(), `SELECT FROM outbox`)
		if err != nil {
			t.Fatal(err)
		}
		if named := strings.Count(found.Text, "it's a key"); named != 1-int(left.RowsAffected()) {
			t.Fatalf("%s: doctor says %q, and the deletion leaves %d events", action, found.Text, left.RowsAffected())
		}
		w.pasteSQLOf(found.Fix) // the next round adds a key of the same name
	}
}
