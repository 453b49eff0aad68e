package slot

import (
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
)

// again connects anew, so that a setting of the database or the server applies.
func (b *slotDatabase) again() *slotDatabase {
	b.Helper()
	next := *b
	next.conn = connect(b, b.cc)
	return &next
}

// set gives the database a setting, as a provider gives it to the whole server.
func (b *slotDatabase) set(name, value string) *slotDatabase {
	b.Helper()
	b.exec(`ALTER DATABASE ` + pgx.Identifier{b.cc.Database}.Sanitize() + ` SET ` + name + ` = '` + value + `'`)
	return b.again()
}

// TestProviderByRole makes the roles of each provider, and takes them back before another test can see them.
func TestProviderByRole(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	for role, want := range map[string]Provider{
		"":                  "",
		"azure_pg_admin":    "Azure Database for PostgreSQL",
		"alloydbsuperuser":  "AlloyDB",
		"cloudsqlsuperuser": "Cloud SQL",
		"neon_superuser":    "Neon",
		"supabase_admin":    "Supabase",
	} {
		b.exec(`BEGIN`)
		if role != "" {
			b.exec(`CREATE ROLE ` + role)
		}
		if got := b.inspect().Provider; got != want {
			t.Errorf("with the role %q: %q, want %q", role, got, want)
		}
		b.exec(`ROLLBACK`)
	}
}

// TestRDSGrant types the line that is printed for a role on RDS that may not replicate.
func TestRDSGrant(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t).set("rds.extensions", "pg_trgm, postgis")
	role := `the "ROLE" of ` + sandbox.Name(t)
	quoted := pgx.Identifier{role}.Sanitize()
	b.exec(`BEGIN`, `CREATE ROLE rds_replication`, `CREATE ROLE `+quoted, `SET LOCAL ROLE `+quoted)
	s := b.inspect()
	found := s.JudgeRole().From(finding.Fail)
	if s.Provider != "Amazon RDS" || len(found) != 1 {
		t.Fatalf("provider %q, findings %+v", s.Provider, found)
	}
	b.exec(`SET LOCAL ROLE NONE`, found[0].Fix, `SET LOCAL ROLE `+quoted)
	if !b.inspect().CanReplicate {
		t.Errorf("the role may still not replicate after %s", found[0].Fix)
	}
	b.exec(`ROLLBACK`)
}

// TestAuroraBeforeLogicalReplication has functions that fail as Aurora's do until logical replication is switched on.
func TestAuroraBeforeLogicalReplication(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := slotDatabaseAt(t, sandbox.DatabaseOn(t, server(t, map[string]string{
		"wal_level": "replica", "archive_mode": "on", "archive_command": "/controller/manager wal-archive %p || true",
	})))
	b.table()
	if got := b.inspect().Provider; got != "CloudNativePG" {
		t.Errorf("by its archive_command: %q", got)
	}
	for _, f := range [][3]string{ // new functions, since PostgreSQL runs a built-in one whatever pg_proc has
		{"pg_current_wal_flush_lsn", "()", "pg_lsn"},
		{"pg_walfile_name", "(pg_lsn)", "text"},
		{"pg_control_system", "()", "TABLE (system_identifier bigint)"},
	} {
		b.exec(`ALTER FUNCTION pg_catalog.`+f[0]+f[1]+` RENAME TO built_in_`+f[0],
			`CREATE FUNCTION pg_catalog.`+f[0]+f[1]+` RETURNS `+f[2]+` LANGUAGE plpgsql AS
				$$BEGIN RAISE 'wal_level must be set to ''logical''' USING ERRCODE = '55000'; END$$`)
	}
	b = b.set("rds.extensions", "apg_plan_mgmt, aurora_stat_utils, postgis")
	if s := b.inspect(); s.Provider != "Amazon Aurora" || s.FlushLSN != nil || s.MayReadSystem {
		t.Errorf("state %+v", s)
	}
	if _, err := List(b.ctx(), b.conn); err != nil {
		t.Error(err)
	}
	_, err := Create(b.ctx(), b.cc, b.cfg, CreateOptions{})
	wantUnfit(t, err, finding.WALLevel)
	const want = "Amazon Aurora: set rds.logical_replication=1 in a custom DB cluster parameter group, then reboot the writer"
	if fix := finding.Fix(err); fix != want {
		t.Errorf("fix = %q", fix)
	}
}

func TestProviderSteps(t *testing.T) {
	t.Parallel()
	for _, known := range append(providers(), provider{}) {
		p := known.name
		for _, name := range []string{"wal_level", "max_slot_wal_keep_size", "max_replication_slots", "synchronous_standby_names"} {
			step := p.Set(name, "1")
			statement := strings.HasPrefix(step, "ALTER SYSTEM SET "+name+" = '1';")
			if statement != (p == "") || !strings.HasPrefix(step, string(p)) || strings.Contains(step, "%!") {
				t.Errorf("%q, %s: %s", p, name, step)
			}
			if restarts := strings.Contains(step, "restart") || strings.Contains(step, "reboot"); restarts != (name == "wal_level") &&
				name != "max_replication_slots" {
				t.Errorf("%q, %s, about a restart: %s", p, name, step)
			}
		}
		if grant := p.LetReplicate("r"); strings.Contains(grant, "ROLE;") {
			t.Errorf("%q: %s", p, grant)
		}
	}
}

// Where the limit is fixed, the advice must lead to the other bound.
func TestFixedWALLimitPointsToTheScheduledStatement(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../docs/postgres-providers.md")
	sandbox.Require(t, err)
	if !strings.Contains(string(page), "\n## A bound on the WAL without the setting\n") {
		t.Error("the page lacks the section")
	}
	for _, p := range []Provider{"Azure Database for PostgreSQL", "Cloud SQL", "AlloyDB"} {
		step := p.Set("max_slot_wal_keep_size", "20GB")
		if !strings.Contains(step, "docs/postgres-providers.md#a-bound-on-the-wal-without-the-setting") {
			t.Error(step)
		}
	}
}

func TestAmazonGetsTheGivenWALLimit(t *testing.T) {
	t.Parallel()
	for _, p := range []Provider{"Amazon RDS", "Amazon Aurora"} {
		for size, want := range map[string]string{"20GB": "=20480 (MB)", "200GB": "=204800 (MB)", "512MB": "=512 (MB)"} {
			if step := p.Set("max_slot_wal_keep_size", size); !strings.Contains(step, want) {
				t.Errorf("%s: %s", size, step)
			}
		}
	}
}

func TestProviderPooler(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		provider         Provider
		pooler, noPooler string
	}{
		{"Amazon RDS", "shop.proxy-abc.eu-west-1.rds.amazonaws.com:5432", "shop.abc.eu-west-1.rds.amazonaws.com:5432"},
		{"Amazon Aurora", "shop.proxy-abc.eu-west-1.rds.amazonaws.com:5432", "shop.cluster-abc.eu-west-1.rds.amazonaws.com:5432"},
		{"Neon", "ep-a-b-pooler.eu-central-1.aws.neon.tech:5432", "ep-a-b.eu-central-1.aws.neon.tech:5432"},
		{"Azure Database for PostgreSQL", "shop.postgres.database.azure.com:6432", "shop.postgres.database.azure.com:5432"},
		{"Supabase", "aws-0-eu-west-1.pooler.supabase.com:5432", "db.abc.supabase.co:5432"},
		{"Supabase", "db.abc.supabase.co:6543", "localhost:5432"},
	} {
		if c.provider.Pooler(c.pooler) == "" || c.provider.Pooler(c.noPooler) != "" || Provider("").Pooler(c.pooler) != "" {
			t.Errorf("%+v", c)
		}
	}
}
