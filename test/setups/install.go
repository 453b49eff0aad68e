package setups

import (
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// The names that an installed set-up has, besides relay's defaults.
const (
	Role           = "relay"
	ForeignSubject = "other.x"
)

// Step is one step of an installation: a statement for a superuser in the outbox's database, or else a command of relay.
type Step struct {
	SQL       string
	Relay     string // the arguments
	Superuser bool   // the command runs as a superuser, not as Role
}

// TableSteps creates Role, the outbox, and the application's own table.
func (s Setup) TableSteps(database, password string) []Step {
	role := fmt.Sprintf("CREATE ROLE %s LOGIN REPLICATION PASSWORD '%s';", Role, password)
	role += CarefulSettingsSQL()
	if !s.Has(LeastPrivilege) {
		role += "GRANT pg_monitor TO " + Role + "; GRANT CREATE ON SCHEMA public TO " + Role + ";"
	}
	if s.Has(Owner) {
		role += AllowStateSQL(database)
	}
	create, key := "outbox create", "id"
	if s.Has(Partitioned) {
		create, key = "outbox create --partition-by day", "id, created_at"
	}
	alter := "CREATE TABLE aggregate AS SELECT 0::bigint AS version;"
	if s.Has(Bigserial) {
		alter += "ALTER TABLE outbox DROP id; ALTER TABLE outbox ADD id bigserial; ALTER TABLE outbox ADD PRIMARY KEY (" + key + ");"
	}
	if s.Has(NoCreatedAt) {
		alter += "ALTER TABLE outbox DROP created_at;"
	}
	if s.Has(NoIndex) {
		alter += "DROP INDEX outbox_created_at_idx;"
	}
	return []Step{{SQL: role}, {Relay: create, Superuser: s.Has(LeastPrivilege)}, {SQL: alter}}
}

// AllowStateSQL lets Role create relay_state.
func AllowStateSQL(database string) string {
	return "GRANT CREATE ON DATABASE " + database + " TO " + Role
}

// SlotSteps creates publication and slot with a command of relay, and grants Role what it needs.
func (s Setup) SlotSteps(command string) []Step {
	switch {
	case s.Has(NoState):
		return []Step{
			{SQL: "CREATE PUBLICATION outbox_relay FOR TABLE outbox WITH (publish = 'insert', publish_via_partition_root = true);" +
				"ALTER PUBLICATION outbox_relay OWNER TO " + Role},
			{Relay: command},
		}
	case s.Has(LeastPrivilege):
		grants := "GRANT SELECT ON outbox TO %[1]s; GRANT USAGE ON SCHEMA relay_state TO %[1]s;" +
			"GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA relay_state TO %[1]s;"
		if s.Has(Retention, Pruned) {
			grants += "GRANT DELETE ON outbox TO %[1]s"
		}
		return []Step{{Relay: command, Superuser: true}, {SQL: fmt.Sprintf(grants, Role)}}
	}
	return []Step{{Relay: command}}
}

// IDSQL returns the expression for the id of a new row, given that for its sequence in the application's one aggregate.
func (s Setup) IDSQL(sequence string) string {
	switch {
	case s.Has(DerivedUUID):
		return "md5('order-1/' || " + sequence + ")::uuid"
	case s.Has(Bigserial):
		return "nextval('outbox_id_seq')"
	}
	return "gen_random_uuid()"
}

// StreamConfig returns the stream. It republishes each message that it stores below "stored.", where a core subscriber
// misses nothing, however soon the stream removes it.
func (s Setup) StreamConfig(window, shortMaxAge time.Duration) jetstream.StreamConfig {
	cfg := jetstream.StreamConfig{
		Name: "OUTBOX", Subjects: []string{"outbox.>"}, Duplicates: window,
		RePublish: &jetstream.RePublish{Source: ">", Destination: "stored.>"},
	}
	switch {
	case s.Has(ShortMaxAge):
		cfg.MaxAge = shortMaxAge
	case s.Has(WorkQueue):
		cfg.Retention = jetstream.WorkQueuePolicy
	case s.Has(Interest):
		cfg.Retention = jetstream.InterestPolicy
	case s.Has(Shared):
		cfg.Subjects = append(cfg.Subjects, ForeignSubject)
	}
	return cfg
}
