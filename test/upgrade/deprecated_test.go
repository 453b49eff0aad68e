package upgrade

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A position names one event, not its transaction, and never makes relay skip an event that it can store.
func TestSkipEventByPosition(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{DDL: []string{`CREATE TABLE outbox (id text, topic text, payload text)`}})
	w.Exec(`INSERT INTO outbox VALUES ('0', 'good', ''), ('1', 'a b', ''), ('2', 'good', ''), ('3', 'a b', ''), ('4', 'good', '')`)
	harness.Exits(t, w.Start(), 4)
	skip := "--skip-event=" + strings.TrimSuffix(w.Messages()[0].Header[outbox.HeaderPosition][0], "0")

	harness.Exits(t, w.Start(skip+"1", skip+"2"), 4)
	w.ExpectIDs([]string{"0", "2"})
	w.Start(skip+"1", skip+"3")
	w.WaitConfirmed()
	w.ExpectIDs([]string{"0", "2", "4"})
}

func TestResendSQL(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const columns = `id uuid, topic text, payload jsonb`
	for name, ddl := range map[string][]string{
		"default": nil,
		"partitioned": {
			`CREATE TABLE outbox (` + columns + `, created_at timestamptz DEFAULT now()) PARTITION BY RANGE (created_at)`,
			`CREATE TABLE outbox_1 PARTITION OF outbox DEFAULT`,
		},
		"generated columns": {
			`CREATE TABLE outbox (` + columns + `, "No" int GENERATED ALWAYS AS IDENTITY, g text GENERATED ALWAYS AS (topic) STORED)`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{DDL: ddl, NoSlot: true})
			fixture.Insert(w, 1, 3)
			var created struct {
				SQL string `json:"resend_sql"`
			}
			if err := json.Unmarshal([]byte(w.MustDo("slot", "create", "--json")), &created); err != nil {
				t.Fatal(err)
			}
			fixture.Insert(w, 4, 5)
			for _, want := range []int64{3, 0} {
				if tag, err := w.Conn.Exec(t.Context(), created.SQL); err != nil || tag.RowsAffected() != want {
					t.Fatalf("%q: %v, %v; want %d rows", created.SQL, tag, err, want)
				}
			}
			w.Start()
			w.WaitCount(5)
			w.ExpectIDs(slices.Concat(fixture.EventIDs(4, 5), fixture.EventIDs(1, 3)))
			fixture.ExpectKept(t, w, fixture.EventIDs(1, 5)...)
		})
	}
}

// The first release did not record where its slot begins. Retention works there without a manual step, and deletes no row
// that the stream lacks.
func TestPruneOnSlotOfFirstRelease(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	// Events 1 to earlier predate the slot, and the others up to 6 are delivered.
	world := func(t *testing.T, earlier int) *harness.World {
		t.Helper()
		w := harness.New(t, harness.Config{Stream: harness.Window100ms, NoSlot: true})
		fixture.InsertOld(w, 1, earlier, 48)
		w.MustDo("slot", "create")
		w.Exec(`COMMENT ON PUBLICATION ` + w.Publication + ` IS 'for relay'`)
		w.Start()
		for i := earlier + 1; i <= 6; i++ {
			fixture.Insert(w, i, i)
		}
		w.WaitConfirmed()
		fixture.Aged(t, w)
		return w
	}
	t.Run("all delivered", func(t *testing.T) {
		t.Parallel()
		w := world(t, 0)
		w.MustDo("outbox", "prune", "--older-than=100ms")
		fixture.ExpectKept(t, w)
	})
	t.Run("rows from before the slot", func(t *testing.T) {
		t.Parallel()
		w := world(t, 2)
		w.MustDo("outbox", "prune", "--older-than=100ms")
		// Row 3 was created before the first commit that the stream knows of, so it may stay.
		if got := fixture.Kept(w); !slices.Equal(got, fixture.EventIDs(1, 2)) && !slices.Equal(got, fixture.EventIDs(1, 3)) {
			t.Errorf("the outbox has %v", got)
		}
		w.ExpectIDs(fixture.EventIDs(3, 6))
	})
	t.Run("an event is missing", func(t *testing.T) {
		t.Parallel()
		w := world(t, 0)
		if err := w.Stream().DeleteMsg(t.Context(), 4); err != nil {
			t.Fatal(err)
		}
		_, stdout, stderr := w.Do("outbox", "prune", "--older-than=100ms")
		if got := fixture.Kept(w); !slices.Contains(got, fixture.EventID(4)) || !strings.Contains(stdout+stderr, "relay repair") {
			t.Errorf("the outbox has %v after\n%s%s", got, stdout, stderr)
		}
	})
}
