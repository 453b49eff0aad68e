package environment

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// roleWith creates a role that has some settings, such as "lock_timeout = 1", and returns its URL. The test's own
// sessions keep the defaults.
func roleWith(t *testing.T, w *harness.World, settings ...string) (database string) {
	t.Helper()
	role := sandbox.Name(t)
	w.Exec("CREATE ROLE " + role + " LOGIN SUPERUSER PASSWORD 'of-the-role'")
	for _, setting := range settings {
		w.Exec("ALTER ROLE " + role + " SET " + setting)
	}
	return w.Database + "&user=" + role + "&password=of-the-role"
}

// shortTimeouts returns the settings that end a statement which waits for 4 s. Other statements must fit into them, also
// on a busy machine.
func shortTimeouts(major int) []string {
	settings := []string{"lock_timeout = '100ms'", "statement_timeout = '4s'"}
	if major >= 17 {
		settings = append(settings, "transaction_timeout = '4s'")
	}
	return settings
}

// awaitLockWait returns when a session of the database has waited for a lock for some time.
func awaitLockWait(s *fixture.Scene, command *harness.Relay, atLeast time.Duration) {
	s.T.Helper()
	sandbox.WaitFor(s.T, harness.Limit, "relay waits for a lock", func() (bool, error) {
		if !command.Running() {
			s.T.Fatalf("relay has not waited:\n%s", command.Log())
		}
		return s.Text(`EXISTS (SELECT FROM pg_locks JOIN pg_stat_activity USING (pid)
			WHERE datname = current_database() AND waitstart < clock_timestamp() - $1::interval)`, atLeast) == "true", nil
	})
}

// A new slot waits for all write transactions, and PostgreSQL counts that as a wait for a lock. Meanwhile relay reads
// the times of those transactions.
func TestRoleSettingsFailNoCreationOfASlot(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		setting string
		command []string
	}{
		"automatic repair": {"lock_timeout = '100ms'", []string{"run", "--listen=", fixture.Healing}},
		"repair":           {"lock_timeout = '100ms'", []string{"repair", "--yes"}},
		"slot create":      {"lock_timeout = '100ms'", []string{"slot", "create"}},
		"DateStyle":        {"DateStyle = German", []string{"repair", "--yes"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "automatic repair" {
				sandbox.Raced(t)
			} else {
				sandbox.Long(t)
			}
			s := fixture.NewScene(t, harness.Config{Postgres: harness.OwnPostgres(t, nil)})
			s.Deliver(3, fixture.NoAudit)
			s.LoseSlot(2)
			database := roleWith(t, s.World, c.setting)
			writer := harness.InSession(t, s.World)
			writer(`BEGIN; SELECT pg_current_xact_id()`)

			command := s.StartCommand(slices.Concat(c.command, []string{"--database-url", database})...)
			awaitLockWait(s, command, 1500*time.Millisecond)
			writer(`COMMIT`)
			if c.command[0] == "run" {
				command.WaitLog("code=slot_repaired")
			} else {
				s.EndsWith(command, 0)
			}
			if c.command[0] != "slot" {
				s.ExpectIDs(fixture.EventIDs(1, 5))
			}
		})
	}
}

func TestRoleTimeoutsFailNoComparison(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	for _, path := range []string{"direct", "pooled"} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			pg := harness.OwnPostgres(t, nil) // the migration would hold up the slots of other tests
			s := fixture.NewScene(t, harness.Config{Postgres: pg})
			s.Deliver(3, fixture.NoAudit)
			s.Must(s.Stream().DeleteMsg(t.Context(), 2))
			database := roleWith(t, s.World, shortTimeouts(pg.Major())...)
			if path == "pooled" {
				database = sandbox.Pooled(t, database)
			}

			migration := harness.InSession(t, s.World)
			for _, line := range [][]string{{"repair", "--yes"}, {"verify"}} {
				migration(`BEGIN; ` + fixture.AddColumn)
				command := s.StartCommand(append(line, "--database-url", database)...)
				awaitLockWait(s, command, 4500*time.Millisecond)
				migration(`COMMIT`)
				s.EndsWith(command, 0)
			}
			s.ExpectIDs([]string{fixture.EventID(1), fixture.EventID(3), fixture.EventID(2)})
		})
	}
}

// The watcher reads for how long a migration has waited as an interval.
func TestComparisonGivesWayWithAnyIntervalStyle(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Postgres: harness.OwnPostgres(t, nil)})
	s.Deliver(3, fixture.NoAudit)
	s.Exec(fmt.Sprintf(`ALTER DATABASE %q SET IntervalStyle = iso_8601`, s.Conn.Config().Database))
	var verify *harness.Relay
	s.HoldResponse(fixture.ReadOfSnapshot(), func() { verify = s.StartCommand("verify") })
	s.MigrateAndWrite()
	s.PGProxy.Release()
	verify.WaitLog(fixture.GivingWay)
}

// A walsender sends each transaction inside one of its own, which lasts for as long as relay does not read.
func TestTransactionTimeoutEndsNoSession(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	major := slices.Max(sandbox.Majors(t))
	if major < 17 {
		t.Skip("transaction_timeout needs PostgreSQL 17")
	}
	s := fixture.NewScene(t, harness.Config{Postgres: harness.PostgresOf(t, major, nil)})
	s.Deliver(1, fixture.NoAudit, "--database-url", roleWith(t, s.World, "transaction_timeout = '900ms'"), "--window-bytes=1MiB")
	const holder = `SELECT coalesce(active_pid, 0) FROM pg_replication_slots WHERE slot_name = $1`
	walsender := s.Text(holder, s.Slot)

	s.NATSProxy.Freeze()
	s.Exec(`INSERT INTO outbox (topic, payload) SELECT 'a', to_jsonb(repeat('x', 500000)) FROM generate_series(1, 60)`)
	s.Await(`NOT EXISTS (SELECT FROM pg_stat_activity WHERE pid = $1::text::int
		AND wait_event IS DISTINCT FROM 'WalSenderWriteData')`, walsender)
	s.AwaitAge(1500 * time.Millisecond)
	if now := s.Text(holder, s.Slot); now != walsender {
		t.Fatalf("process %s holds the slot in place of %s", now, walsender)
	}
	s.NATSProxy.Thaw()
	s.WaitCount(61)
}

// The predicate locks of a serializable reader can make the application's serializable inserts fail. They last while
// an older serializable transaction is open.
func TestCommandsTakeNoPredicateLocks(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Deliver(3, fixture.NoAudit)
	database := roleWith(t, s.World, "default_transaction_isolation = serializable")
	harness.InSession(t, s.World)(`BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1`)
	s.Expect(0, nil, s.PruneAll("--database-url", database)...)
	if rows := s.Text(`SELECT count(*) FROM outbox`); rows != "0" {
		t.Fatalf("%s rows are left", rows)
	}
	locks := s.Text(`SELECT count(*) FROM pg_locks WHERE mode = 'SIReadLock'
		AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`)
	if locks != "0" {
		t.Errorf("relay has taken %s predicate locks", locks)
	}
}

// unusualSettings has another value than the default for each setting that could change what a statement means, or
// how its result is printed.
func unusualSettings(major int) []string {
	settings := []string{
		"array_nulls = off", "backslash_quote = off", "bytea_output = escape", "check_function_bodies = off",
		"client_encoding = LATIN1", "client_min_messages = debug1", "constraint_exclusion = on", "cursor_tuple_fraction = 1",
		"DateStyle = 'SQL, DMY'", "default_transaction_deferrable = on", "default_transaction_isolation = serializable",
		"enable_partition_pruning = off", "extra_float_digits = -15", "IntervalStyle = iso_8601", "lock_timeout = 1",
		"plan_cache_mode = force_generic_plan", "quote_all_identifiers = on", "row_security = off",
		"synchronous_commit = off", "temp_file_limit = 0", "TimeZone = 'Asia/Kathmandu'",
		"timezone_abbreviations = 'India'", "transform_null_equals = on", "xmloption = document",
	}
	if major < 19 {
		settings = append(settings, "standard_conforming_strings = off")
	}
	return settings
}

func TestEveryCommandWithUnusualSettings(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	for _, path := range []string{"direct", "pooled"} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			tr := newTour(t)
			tr.database = roleWith(t, tr.World, unusualSettings(sandbox.PG(t).Major())...)
			if path == "pooled" {
				tr.usePgBouncer(tr.database)
			}
			tr.take()
		})
	}
}

// Without standard_conforming_strings, a backslash in a statement's string is an escape.
func TestPartitionsAreAddedWithoutStandardStrings(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	major := slices.Min(sandbox.Majors(t))
	if major >= 19 {
		t.Skip("PostgreSQL 19 has only standard strings")
	}
	s := fixture.NewScene(t, harness.Config{Postgres: harness.PostgresOf(t, major, nil), NoSlot: true, DDL: []string{}})
	create := []string{"outbox", "create", "--partition-by=day"}
	s.MustDo(create...)
	newest := s.Text(`SELECT max(relid::text) FROM pg_partition_tree('outbox')`)
	s.Exec(`DROP TABLE ` + newest)
	s.MustDo(append(create, "--database-url", roleWith(t, s.World, "standard_conforming_strings = off"))...)
	if s.Text(`to_regclass($1) IS NULL`, newest) == "true" {
		t.Errorf("%s is not added", newest)
	}
}

// No watcher ends the search of trace, which holds a lock on the outbox. An operator can bound it with a timeout.
func TestStatementTimeoutEndsATrace(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Postgres: harness.OwnPostgres(t, nil), DDL: fixture.OutboxByTopic()})
	s.Deliver(1, fixture.NoAudit)
	harness.InSession(t, s.World)(`BEGIN; LOCK TABLE outbox_b`)
	trace := s.StartCommand("trace", "--relay=", fixture.EventID(2), "--database-url", s.Database+"&statement_timeout=2s")
	s.EndsWith(trace, 1, "statement timeout")
}
