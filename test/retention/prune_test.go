package retention

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// Only what is old and delivered goes; what is not delivered stays however old it is.
func TestPrune(t *testing.T) {
	t.Parallel()
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	relay := w.Start()
	fixture.InsertOld(w, 1, 10, 48)
	fixture.Insert(w, 11, 12)
	w.WaitCount(12)
	if out := w.MustDo("outbox", "prune", "--older-than=24h", "--dry-run"); !strings.HasPrefix(out, "10 rows older than 1 d would be deleted") {
		t.Error(out)
	}
	fixture.ExpectKept(t, w, fixture.EventIDs(1, 12)...)
	if out := w.MustDo("outbox", "prune", "--older-than=24h"); !strings.HasPrefix(out, "10 rows older than 1 d deleted") {
		t.Error(out)
	}
	fixture.ExpectKept(t, w, fixture.EventIDs(11, 12)...)

	harness.Stopped(t, relay)
	fixture.InsertOld(w, 13, 14, 48)
	code, _, stderr := w.Do("outbox", "prune", "--older-than=24h", "--wait=300ms")
	if code != 1 || !strings.Contains(stderr, "the relay has not delivered everything yet") {
		t.Errorf("exit %d: %s", code, stderr)
	}
	fixture.ExpectKept(t, w, fixture.EventIDs(11, 14)...)
	w.Start()
	w.MustDo("outbox", "prune", "--older-than=24h") // waits for the relay
	fixture.ExpectKept(t, w, fixture.EventIDs(11, 12)...)
	w.ExpectIDs(fixture.EventIDs(1, 14)) // no delete has become an event
}

// A transaction that began before a pass and commits during it brings rows that are old and not delivered.
func TestPruneKeepsWhatCommitsLate(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	w.Start()
	fixture.InsertOld(w, 1, 5, 48)
	w.WaitCount(5)
	late, err := harness.Connect(t, w).Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := late.Exec(t.Context(), `INSERT INTO outbox (id, topic, payload, created_at) VALUES ($1, 'order.created', '{}', now() - interval '3 days')`, fixture.EventID(6)); err != nil {
		t.Fatal(err)
	}
	fixture.InsertOld(w, 7, 8, 48)
	w.WaitCount(7)
	w.MustDo("outbox", "prune", "--older-than=24h")
	if err := late.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	fixture.ExpectKept(t, w, fixture.EventID(6))
	w.WaitCount(8)
	w.MustDo("outbox", "prune", "--older-than=24h")
	fixture.ExpectKept(t, w)
}

// Rows from before the slot were never sent: they stay, also when somebody updates them, until they are accepted.
func TestPruneKeepsWhatWasNeverSent(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms, NoSlot: true})
	fixture.InsertOld(w, 1, 3, 48)
	w.MustDo("slot", "create")
	w.Exec(`UPDATE outbox SET topic = 'order.sent' WHERE id = $1`, fixture.EventID(3))
	fixture.Insert(w, 4, 5)
	w.Start()
	w.WaitCount(2)
	fixture.Aged(t, w)
	out := w.MustDo("outbox", "prune", "--older-than=100ms")
	if !strings.Contains(out, "2 rows older than") || !strings.Contains(out, "3 rows stay") {
		t.Error(out)
	}
	fixture.ExpectKept(t, w, fixture.EventIDs(1, 3)...)
	harness.Says(t, "repair", w.MustDo("repair"), "relay accept")
	w.MustDo("accept", "--yes")
	if out := w.MustDo("repair"); strings.Contains(out, "retention") { // it keeps what the person has noted
		t.Error(out)
	}
	w.MustDo("outbox", "prune", "--older-than=100ms")
	fixture.ExpectKept(t, w)
}

// A role from which row security hides the rows does not take the table for empty.
func TestPruneKeepsWhatRowSecurityHides(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms, NoSlot: true})
	role, as := fixture.LeastRole(t, w)
	fixture.Insert(w, 1, 3)
	w.Exec(`CREATE PUBLICATION ` + w.Publication + ` FOR TABLE outbox WITH (publish = 'insert')`)
	w.Exec(`ALTER PUBLICATION ` + w.Publication + ` OWNER TO ` + role)
	w.Exec(`ALTER TABLE outbox ENABLE ROW LEVEL SECURITY`)
	harness.Says(t, "slot create", w.MustDo("slot", "create", as), "could not be counted")
	w.Start(as)
	fixture.Aged(t, w)
	w.MustDo("outbox", "prune", "--older-than=100ms")
	fixture.ExpectKept(t, w, fixture.EventIDs(1, 3)...)
}

// A transaction that began before the slot can write its event after that. Then the slot has sent the event, and its row can go.
func TestPruneGoesByTheTimeOfTheInsertion(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms, NoSlot: true})
	fixture.Insert(w, 1, 1)
	early, err := harness.Connect(t, w).Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	w.MustDo("slot", "create")
	if _, err := early.Exec(t.Context(), `INSERT INTO outbox (topic, payload) VALUES ('order.created', '{}')`); err != nil {
		t.Fatal(err)
	}
	if err := early.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.Start()
	w.WaitCount(1)
	fixture.Aged(t, w)
	if out := w.MustDo("outbox", "prune", "--older-than=100ms"); !strings.HasPrefix(out, "1 row older than") {
		t.Error(out)
	}
	fixture.ExpectKept(t, w, fixture.EventID(1))
}

// The same between the loss of a slot and the next one, whose publication is the old one.
func TestPruneKeepsWhatALostSlotLeft(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	first := w.Start()
	fixture.Insert(w, 4, 4)
	w.WaitConfirmed()
	harness.Stopped(t, first)
	w.MustDo("slot", "drop")
	fixture.Insert(w, 1, 3)
	if out := w.MustDo("slot", "create"); !strings.Contains(out, "4 rows were committed before that") {
		t.Error(out)
	}
	w.Start()
	fixture.Insert(w, 5, 6)
	w.WaitCount(3)
	fixture.Aged(t, w)
	if out := w.MustDo("outbox", "prune", "--older-than=100ms"); !strings.Contains(out, "3 rows older than") || !strings.Contains(out, "3 rows stay") {
		t.Error(out)
	}
	fixture.ExpectKept(t, w, fixture.EventIDs(1, 3)...)
}

// The role of a relay owns neither table nor publication, and may SELECT and DELETE. The owner's trigger finds the owner's tables.
func TestPruneWithLeastRights(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms, NoSlot: true})
	role, as := fixture.LeastRole(t, w)
	w.Exec(`CREATE PUBLICATION ` + w.Publication + ` FOR TABLE outbox WITH (publish = 'insert')`)
	w.Exec(`CREATE TABLE pruned (id uuid); GRANT INSERT ON pruned TO ` + role)
	w.Exec(`CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO pruned VALUES (OLD.id); RETURN NULL; END $$`)
	w.Exec(`CREATE TRIGGER note AFTER DELETE ON outbox FOR EACH ROW EXECUTE FUNCTION note()`)
	fixture.InsertOld(w, 1, 2, 48)

	w.MustDo("slot", "create", as)
	w.Start(as)
	fixture.Insert(w, 3, 4)
	w.WaitCount(2)
	fixture.Aged(t, w)
	w.MustDo("outbox", "prune", as, "--older-than=100ms")
	fixture.ExpectKept(t, w, fixture.EventIDs(1, 2)...)
	var pruned int
	if err := w.Conn.QueryRow(t.Context(), `SELECT count(*) FROM pruned`).Scan(&pruned); err != nil || pruned != 2 {
		t.Errorf("the trigger saw %d rows, %v", pruned, err)
	}
}

func TestPruneRefuses(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: func(c *jetstream.StreamConfig) { c.Duplicates = time.Hour }})
	w.Exec(`CREATE TABLE elsewhere (id int); CREATE PUBLICATION other FOR TABLE elsewhere`)
	w.Exec(`DELETE FROM relay_state.slots WHERE section = 'setup'`) // it would refuse another publication first
	for name, c := range map[string]struct {
		args []string
		code int
		says string
	}{
		"no age":           {nil, 2, "--older-than"},
		"a short age":      {[]string{"--older-than=30m"}, 1, "rows must stay for the duplicate window"},
		"no slot":          {[]string{"--older-than=2h", "--slot=nobody"}, 1, "give the right name: --slot " + w.Slot},
		"not published":    {[]string{"--older-than=2h", "--publication=other"}, 1, "does not contain the table"},
		"no publication":   {[]string{"--older-than=2h", "--publication=nobody"}, 1, "does not exist"},
		"an age of no use": {[]string{"--older-than=soon"}, 2, "want a duration with its unit"},
	} {
		code, _, stderr := w.Do(append([]string{"outbox", "prune", "--wait=0s"}, c.args...)...)
		if code != c.code || !strings.Contains(stderr, c.says) {
			t.Errorf("%s: exit %d, %s", name, code, stderr)
		}
	}
	w.Table = "nothing"
	if code, _, stderr := w.Do("outbox", "prune", "--older-than=2h"); code != 1 || !strings.Contains(stderr, "does not exist") {
		t.Errorf("no table: exit %d, %s", code, stderr)
	}
}
