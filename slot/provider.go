package slot

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/internal/text/sqlfix"
)

// Provider is the name of the service that runs the server, empty if relay recognises none. There ALTER SYSTEM is
// refused or undone, and some services have their own right to replicate. docs/postgres-providers.md has the sources.
type Provider string

// provider is one line of the table below.
type provider struct {
	name    Provider
	sign    string            // an SQL condition that every role may ask and that is never an error
	set     string            // the step that changes a setting; %s becomes name=value
	steps   map[string]string // settings that need another step; MEGABYTES becomes the value, in that unit
	restart string            // the restart after a change that needs one; empty if the user has no part in it
	grant   string            // lets ROLE replicate; empty if that is the attribute REPLICATION, as on any server
	tokens  string            // the setting that admits IAM tokens on replication connections; empty if there is none
	pooler  string            // a regular expression for host:port of the provider's pooler; empty if relay knows none
	direct  string            // the address to use instead of the pooler's
}

const (
	// aurora is the sign of Aurora. A restored dump can bring along the roles of a provider, but not this setting.
	aurora = `coalesce(current_setting('rds.extensions', true), '') LIKE '%aurora_stat_utils%'`
	// auroraWithoutWAL is true where functions about the WAL fail: on Aurora, until logical replication is switched on.
	auroraWithoutWAL = `(` + aurora + ` AND current_setting('wal_level') <> 'logical')`

	bySupport = "ask the support for %s"
	noLimit   = "max_slot_wal_keep_size cannot be changed there, so schedule the statement of " +
		"docs/postgres-providers.md#a-bound-on-the-wal-without-the-setting, " +
		"and let the provider warn you before the disk is full"
)

// providers returns the providers that relay knows. The first one whose sign is true counts.
func providers() []provider {
	role := func(name string) string { return `EXISTS (SELECT FROM pg_roles WHERE rolname = '` + name + `')` }
	return []provider{{
		name: "Amazon Aurora", sign: aurora,
		set: "set %s in a custom DB cluster parameter group", restart: "then reboot the writer",
		steps: map[string]string{
			"wal_level":              "set rds.logical_replication=1 in a custom DB cluster parameter group",
			"max_slot_wal_keep_size": "set max_slot_wal_keep_size=MEGABYTES (MB) in a custom DB cluster parameter group",
		},
		tokens: "rds.iam_auth_for_replication",
		grant:  "GRANT rds_replication TO ROLE;", pooler: `\.proxy-[^:]*\.rds\.`, direct: "the cluster's writer endpoint",
	}, {
		name: "Amazon RDS", sign: `coalesce(current_setting('rds.extensions', true), '') <> ''`,
		set: "set %s in a custom DB parameter group", restart: "then reboot the instance",
		steps: map[string]string{
			"wal_level":              "set rds.logical_replication=1 in a custom DB parameter group",
			"max_slot_wal_keep_size": "set max_slot_wal_keep_size=MEGABYTES (MB) in a custom DB parameter group",
		},
		tokens: "rds.iam_auth_for_replication",
		grant:  "GRANT rds_replication TO ROLE;", pooler: `\.proxy-[^:]*\.rds\.`, direct: "the instance's endpoint",
	}, {
		name: "Neon", sign: role("neon_superuser"),
		set:    bySupport,
		steps:  map[string]string{"wal_level": "enable Logical Replication in the project's settings, which restarts the computes"},
		grant:  "Neon: connect as a role from the console, the CLI or the API: a role that was made in SQL cannot replicate",
		pooler: `^[^.]+-pooler\.`, direct: "the same host without -pooler",
	}, {
		name: "Azure Database for PostgreSQL", sign: role("azure_pg_admin"),
		set: "set the server parameter %s", restart: "then restart the server",
		steps:  map[string]string{"max_slot_wal_keep_size": noLimit},
		pooler: `:6432$`, direct: "port 5432 of the same host",
	}, {
		name: "AlloyDB", sign: role("alloydbsuperuser"), // before Cloud SQL, which has roles in common with it
		set: "set the database flag %s", restart: "which restarts the instance",
		steps: map[string]string{
			"wal_level": "set the database flag alloydb.logical_decoding=on", "max_slot_wal_keep_size": noLimit,
		},
	}, {
		name: "Cloud SQL", sign: role("cloudsqlsuperuser"),
		set: "set the database flag %s", restart: "which restarts the instance",
		steps: map[string]string{
			"wal_level": "set the database flag cloudsql.logical_decoding=on", "max_slot_wal_keep_size": noLimit,
		},
	}, {
		name: "Supabase", sign: role("supabase_admin"),
		set: "run supabase postgres-config update --experimental --remote=PROJECT --config %s", restart: "which restarts the database",
		pooler: `\.pooler\.supabase\.com:|\.supabase\.co:6543$`, direct: "db.PROJECT.supabase.co:5432",
	}, {
		name: "CloudNativePG", sign: `current_setting('archive_command') LIKE '/controller/manager %'`,
		set: "set %s in spec.postgresql.parameters of the Cluster", restart: "and the operator restarts the servers",
		steps: map[string]string{
			"synchronous_standby_names":  "name the standbys in spec.postgresql.synchronous of the Cluster",
			"synchronized_standby_slots": "set spec.replicationSlots.highAvailability.synchronizeLogicalDecoding: true in the Cluster",
		},
		grant: "CloudNativePG: set replication: true for the role in spec.managed.roles of the Cluster",
	}}
}

// providerSQL is an expression for the name of the provider, NULL if relay knows none.
func providerSQL() string {
	b := &strings.Builder{}
	for _, p := range providers() {
		fmt.Fprintf(b, " WHEN %s THEN %s", p.sign, quote.SQL(string(p.name)))
	}
	return "CASE" + b.String() + " END"
}

// known returns the provider's line of the table, nil for a server of the user's own.
func (p Provider) known() *provider {
	for _, known := range providers() {
		if known.name == p {
			return &known
		}
	}
	return nil
}

// Set returns what changes a setting of the server: the statement, or the step that the provider wants instead.
func (p Provider) Set(name, value string) string {
	restart := slices.Contains([]string{"wal_level", "max_replication_slots", "max_wal_senders", "track_commit_timestamp"}, name)
	known := p.known()
	if known == nil {
		line := "ALTER SYSTEM SET " + name + " = " + quote.SQL(value) + ";"
		if restart {
			return sqlfix.Noted(line, sqlfix.AsSuperuser, "then restart the server")
		}
		return sqlfix.Noted(line+" SELECT pg_reload_conf();", sqlfix.AsSuperuser)
	}
	step := strings.ReplaceAll(known.steps[name], "MEGABYTES", megabytes(value))
	way := known.set
	if name == "synchronous_standby_names" { // relay knows no provider whose users may set it
		way = bySupport
	}
	if step == "" { // the setting has no step of its own
		step = fmt.Sprintf(way, name+"="+value)
	}
	if restart && known.restart != "" {
		step += ", " + known.restart
	}
	return string(p) + ": " + step
}

// megabytes returns a size such as 20GB or 512MB as a bare number of megabytes, which Amazon's parameter groups take.
func megabytes(size string) string {
	number, inGigabytes := strings.CutSuffix(size, "GB")
	gigabytes, err := strconv.Atoi(number)
	if !inGigabytes || err != nil {
		return strings.TrimSuffix(size, "MB")
	}
	return strconv.Itoa(gigabytes * 1024)
}

// LetReplicate returns what lets a role replicate.
func (p Provider) LetReplicate(role string) string {
	quoted := pgx.Identifier{role}.Sanitize()
	alter := "ALTER ROLE " + quoted + " REPLICATION;"
	switch known := p.known(); {
	case known == nil:
		return sqlfix.Noted(alter, sqlfix.AsSuperuser)
	case known.grant != "":
		return strings.ReplaceAll(known.grant, "ROLE", quoted)
	}
	return alter // the service lets its administrator run this
}

// LetTokensReplicate returns the step without which an IAM token logs in to ordinary connections only, "" if none is
// known.
func (p Provider) LetTokensReplicate() string {
	if known := p.known(); known != nil && known.tokens != "" {
		return p.Set(known.tokens, "1") + ", if the password is an IAM token"
	}
	return ""
}

// Pooler returns the address to use instead if hostPort is a pooler of the provider, else an empty string.
func (p Provider) Pooler(hostPort string) (direct string) {
	if known := p.known(); known != nil && known.pooler != "" && regexp.MustCompile(known.pooler).MatchString(hostPort) {
		return known.direct
	}
	return ""
}
