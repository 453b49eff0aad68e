package retention

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// pasteSQL runs the statements of a fix, one line at a time.
func pasteSQL(s *fixture.Scene, fix string) {
	s.T.Helper()
	for line := range strings.Lines(fix) {
		if human.IsSQL(line) {
			fixture.TypeInto(s.T, s.World, line)
		}
	}
}

// Each case holds just before and after midnight. PostgreSQL itself shows whether an insert fails.
func TestChecksOfPartitionsThatEnd(t *testing.T) {
	t.Parallel()
	const warns, fails = "warn partitions_end", "fail partitions_end"
	now := time.Now().UTC()
	foreign := func(name, from, to string) string {
		return fmt.Sprintf("CREATE TABLE %s PARTITION OF outbox FOR VALUES FROM (%s) TO (%s)", name, from, to)
	}
	weekAgo := now.AddDate(0, 0, -7)
	for name, c := range map[string]struct{ ddl, want string }{
		"for five days":   {fixture.DaysDDL(t, now, 0, 5), ""},
		"until tomorrow":  {fixture.DaysDDL(t, now, 0, 1), warns},
		"with a hole":     {fixture.DaysDDL(t, now, 0, 1) + fixture.DaysDDL(t, now, 3, 6), warns},
		"until yesterday": {fixture.DaysDDL(t, now, -2, -1), fails},
		"none":            {"SELECT", fails},
		"with a default":  {fixture.DaysDDL(t, now, -2, -1) + "CREATE TABLE rest PARTITION OF outbox DEFAULT", ""},
		"without an end":  {foreign("rest", "'-infinity'", "'infinity'"), ""},
		"another tool's":  {foreign("hourly", "now() - interval '1 h'", "now() + interval '1 h'"), ""},
		"a stopped tool":  {foreign("hourly", "MINVALUE", "now()"), fails},
		"pg_partman's": {
			foreign(weekAgo.Format("outbox_p20060102"), weekAgo.Format("'2006-01-02 +00'"), now.AddDate(0, 0, 2).Format("'2006-01-02 +00'")), "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name != "until yesterday" {
				sandbox.Long(t)
			}
			s := fixture.NewScene(t, harness.Config{DDL: []string{partitionedOutbox, c.ddl}})
			s.ExpectComplaints(c.want, "status")
			s.ExpectComplaints(c.want, "doctor")
			code := map[bool]int{true: 3}[c.want == fails]
			s.Expect(code, nil, "doctor")
			if _, err := s.Conn.Exec(t.Context(), fixture.InsertSQL, fixture.EventID(1)); (err != nil) != (c.want == fails) {
				t.Errorf("an insert returns %v", err)
			}
		})
	}
}

func TestCreateWarnsOfPartitionsThatItWillNotExtend(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{NoSlot: true, DDL: []string{
		partitionedOutbox, `CREATE TABLE outbox_old PARTITION OF outbox FOR VALUES FROM (MINVALUE) TO (now() + interval '1 day')`,
	}})
	code, stdout, stderr := s.Do("outbox", "create", "--partition-by=day", "--json")
	if got := strings.Join(strings.Fields(stdout), ""); code != 0 || got != `{"table":"public.outbox","created":false,"partitions":[]}` {
		t.Errorf("exit %d: %s", code, stdout)
	}
	if !strings.Contains(stderr, "relay will add no partition") || !strings.Contains(stderr, "outbox_old") {
		t.Errorf("no warning: %q", stderr)
	}
	s.Exec(`DROP TABLE outbox_old`)
	if _, _, stderr := s.Do("outbox", "create", "--partition-by=day"); stderr != "" {
		t.Errorf("with relay's own partitions: %s", stderr)
	}
}

// ownedScene has partitions for five days that belong to an ordinary role, and the flag of another role that may run relay.
func ownedScene(t *testing.T) (s *fixture.Scene, role, as string) {
	t.Helper()
	s = fixture.NewScene(t, harness.Config{Postgres: harness.OwnPostgres(t, nil), DDL: []string{
		`CREATE ROLE "The Owner"; REVOKE CREATE ON SCHEMA public FROM PUBLIC; GRANT CREATE ON SCHEMA public TO "The Owner"`,
		`SET ROLE "The Owner"`, partitionedOutbox, fixture.DaysDDL(t, time.Now(), 0, 5), `RESET ROLE`,
	}})
	role, as = fixture.LeastRole(t, s.World)
	s.Exec(`GRANT USAGE ON SCHEMA relay_state TO ` + role + `; GRANT ALL ON ALL TABLES IN SCHEMA relay_state TO ` + role)
	return s, role, as
}

// PostgreSQL gives a table only to a role that has CREATE on its schema.
func TestPartitionsGetTheirParentsOwner(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, role, as := ownedScene(t)
	const migration = `BEGIN; SET LOCAL ROLE "The Owner"; ALTER TABLE outbox ADD COLUMN migrated int; ROLLBACK`
	s.Exec(`GRANT "The Owner" TO ` + role)
	s.MustDo("outbox", "create", as)
	s.Exec(migration)
	s.ExpectComplaints("", "doctor", as)

	s.Exec(`REVOKE CREATE ON SCHEMA public FROM "The Owner"; GRANT CREATE ON SCHEMA public TO ` + role)
	last := slices.Max(fixture.DayPartitions(t, s.World))
	s.Exec(`DROP TABLE ` + last)
	s.MustDo("outbox", "create", as)
	if owner := s.Text(`SELECT pg_get_userbyid(relowner) FROM pg_class WHERE relname = $1 AND relispartition`, last); owner != role {
		t.Fatalf("the partition belongs to %s", owner)
	}
	pasteSQL(s, s.ExpectComplaints("warn partition_owner", "doctor", as)[0].Fix)
	s.Exec(migration)
	s.ExpectComplaints("", "doctor", as)
}

// doctor runs as the superuser here, and must still judge the leader's role and flags.
func TestDoctorChecksWhoMaintainsPartitions(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, _, as := ownedScene(t)
	s.Run(as)
	if f := s.ExpectComplaints("warn partition_owner", "doctor")[0]; !strings.Contains(f.Text, "cannot add") {
		t.Error(f.Text)
	}
	s.ExpectComplaints("", "status")
	s.Stop()

	s.MustDo("outbox", "create") // a cron job
	s.Run(as, "--retention=72h")
	s.Await(`(SELECT count(*) FROM relay_state.slots WHERE slots::text LIKE '%retention%') > 0`)
	fix := s.ExpectComplaints("warn partition_owner", "doctor")[0]
	if !strings.Contains(fix.Text, "cannot drop") {
		t.Error(fix.Text)
	}
	s.Stop()
	s.Run(as)
	s.Await(`NOT EXISTS (SELECT FROM relay_state.slots WHERE slots::text LIKE '%retention%')`)
	s.ExpectComplaints("", "doctor")

	s.Exec(`SET ROLE "The Owner";` + fixture.DaysDDL(t, time.Now(), -9, -9) + `RESET ROLE`)
	code, _, stderr := s.Do("outbox", "prune", fixture.PruneAge, as)
	if code != 1 || !strings.Contains(stderr, fix.Fix) {
		t.Errorf("exit %d, and not doctor's fix: %s", code, stderr)
	}
	pasteSQL(s, fix.Fix)
	if out := s.MustDo("outbox", "prune", fixture.PruneAge, as); !strings.Contains(out, "dropped") {
		t.Error(out)
	}
}

// A member of the owner must not gain a way to administer the server, and no part of a name may become SQL.
func TestPartitionAdviceGrantsNoAdministrator(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, owner := range map[string]string{"a superuser": "SUPERUSER", "its member": "IN ROLE postgres", "a provider's": "CREATEROLE"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			table := outbox.Table{Schema: `it's $$ "%s"`, Name: "order"}
			s := fixture.NewScene(t, harness.Config{Postgres: harness.OwnPostgres(t, nil), Table: table.String(), DDL: []string{
				`CREATE ROLE boss ` + owner + `; CREATE TABLE outbox ()`,
				`CREATE SCHEMA ` + pgx.Identifier{table.Schema}.Sanitize() + ` AUTHORIZATION boss`, `SET ROLE boss`,
				strings.ReplaceAll(partitionedOutbox, "outbox", table.SQL()), `RESET ROLE`,
			}})
			role, as := fixture.LeastRole(t, s.World)
			pasteSQL(s, s.ExpectComplaints("warn partition_owner, fail partitions_end", "doctor", as)[0].Fix)
			s.MustDo("outbox", "create", as)
			s.ExpectComplaints("", "doctor", as, "--retention=72h")
			if s.Text(`pg_has_role($1::name, 'boss', 'MEMBER')`, role) != "false" {
				t.Error("relay's role is a member of the administrator")
			}
			s.Exec(`SET ROLE boss; ALTER TABLE ` + table.SQL() + ` ADD COLUMN migrated int; RESET ROLE`)
		})
	}
}
