package retention

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// dropCurrentPartitions leaves the outbox as the restore of an old backup does.
func dropCurrentPartitions(s *fixture.Scene) {
	s.T.Helper()
	s.Exec(`DROP TABLE ` + strings.Join(fixture.DayPartitions(s.T, s.World), ", "))
}

// awaitPartitions waits until the leader has added the partitions of the coming days, and writes an event.
func awaitPartitions(s *fixture.Scene) {
	s.T.Helper()
	s.Await(`SELECT count(*) >= 15 FROM pg_class WHERE relname LIKE 'outbox_p2%' AND relkind = 'r'`)
	s.Write(1)
}

// Inserts fail until the partitions are there. A relay begins to lead in three ways here: at its start, after it has
// lost its session, and after it has stood by. Its routine check is an hour away each time.
func TestNewLeaderAddsPartitions(t *testing.T) {
	t.Parallel()
	s := fixture.NewScene(t, harness.Config{DDL: []string{partitionedOutbox}})
	first := s.Start()
	awaitPartitions(s)

	s.WaitConfirmed()
	dropCurrentPartitions(s)
	s.Exec(`SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1`, s.Slot)
	awaitPartitions(s)

	s.WaitConfirmed()
	s.Start().WaitLog("standing by")
	dropCurrentPartitions(s)
	harness.Stopped(t, first)
	awaitPartitions(s)
	s.ExpectIDs(fixture.EventIDs(1, 3))
}

// A trigger holds a pass up in another table of the same relay.
func TestPartitionsDoNotWaitForRetention(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Table: "public.outbox", Flags: []string{"--table=public.plain"}, DDL: []string{
		partitionedOutbox, fixture.DaysDDL(t, time.Now(), 0, 14),
		`CREATE TABLE plain (LIKE outbox INCLUDING ALL)`,
		fmt.Sprintf(fixture.HoldFunction, "trigger", "RETURN NULL;"),
		`CREATE TRIGGER hold BEFORE DELETE ON plain EXECUTE FUNCTION hold()`,
	}})
	s.CreatedAt = fixture.TwoDaysAgo
	s.WriteTo("plain", "a", 1)
	s.CreatedAt = "now()"
	s.Run("--retention=24h")
	s.AwaitHeld()

	dropCurrentPartitions(s)
	s.Exec(`SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1`, s.Slot)
	awaitPartitions(s)
	s.AwaitHeld()
}

// A team's job adds local days under the names that relay gives. Days of UTC after them would leave a hole, and
// overlap the job's next partition.
func TestNoPartitionsBesideLocalDays(t *testing.T) {
	t.Parallel()
	today := time.Now().UTC().Truncate(24 * time.Hour)
	localDay := func(days int) string {
		from := today.AddDate(0, 0, days).Add(5 * time.Hour)
		return fmt.Sprintf(`CREATE TABLE %s PARTITION OF outbox FOR VALUES FROM ('%s') TO ('%s')`,
			from.Format("outbox_p20060102"), from.Format(time.RFC3339), from.AddDate(0, 0, 1).Format(time.RFC3339))
	}
	s := fixture.NewScene(t, harness.Config{DDL: []string{partitionedOutbox, localDay(-1), localDay(0), localDay(1)}})
	before := fixture.DayPartitions(t, s.World)
	_, _, stderr := s.Do("outbox", "create", "--partition-by=day")
	harness.Says(t, "outbox create", stderr, "relay will add no partition", slices.Max(before))
	s.Start().WaitLog("relay adds none to this table")
	if after := fixture.DayPartitions(t, s.World); !slices.Equal(after, before) {
		t.Errorf("the partitions are %v, want %v", after, before)
	}
	s.Exec(localDay(2))
}

// relay's host goes silent between two statements of a transaction, which has locked the outbox by then.
func TestSilentRelayReleasesThePartitionedOutbox(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		partitions string
		command    []string
		tag        string // of the statement after which relay is silent
		blocked    string
	}{
		"dropping beside a default partition": {
			partitions: fixture.DaysDDL(t, time.Now(), -9, -9) + `CREATE TABLE rest PARTITION OF outbox DEFAULT`,
			command:    []string{"outbox", "prune", fixture.PruneAge},
			tag:        "DROP TABLE",
			blocked:    `INSERT INTO outbox (id, topic, payload) VALUES (gen_random_uuid(), 'a', '1')`,
		},
		"adding": {
			partitions: fixture.DaysDDL(t, time.Now(), 0, 1),
			command:    []string{"outbox", "create"},
			tag:        "ALTER TABLE",
			blocked:    `ALTER TABLE outbox ADD COLUMN note text`, // inserts would queue behind it
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fixture.NewScene(t, harness.Config{DDL: []string{partitionedOutbox, c.partitions}})
			// A sequence keeps its value although the command's transaction is rolled back.
			const noteTimeout = `PERFORM setval('public.timeout_ms', setting::int) FROM pg_settings
				WHERE name = 'idle_in_transaction_session_timeout' AND source = 'session';`
			s.Exec(`CREATE SEQUENCE timeout_ms MINVALUE 0`)
			s.Exec(fmt.Sprintf(fixture.HoldFunction, "event_trigger", noteTimeout))
			s.Exec(`CREATE EVENT TRIGGER hold ON ddl_command_end WHEN TAG IN ('` + c.tag + `') EXECUTE FUNCTION hold()`)
			s.StartCommand(c.command...)
			s.AwaitHeld()
			s.PGProxy.Freeze()
			defer s.PGProxy.Thaw()
			s.Exec(`INSERT INTO released DEFAULT VALUES`)
			// The proxy stays frozen, so without a timeout on the server the command's lock would last for ever.
			s.Exec(fmt.Sprintf(`SET lock_timeout = %d`, sandbox.Patience.Milliseconds()))
			s.Exec(c.blocked)
			if timeout := s.Text(`SELECT last_value FROM timeout_ms`); timeout != "3000" {
				t.Errorf("the server has ended the command's transaction after %s ms, want 3 s", timeout)
			}
		})
	}
}
