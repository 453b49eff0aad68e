package manual

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// team pastes the checklist's blocks unchanged, for one producer and its consumer. It is no superuser.
type team struct {
	*tlsSite
	names   reference.Names
	logins  string // the block that loads the names and the logins
	relays  []*sandbox.Process
	emitted int
}

// newTeam writes a file in which no name is the page's, and creates what the page assumes.
// The names have every kind of character that the page allows, and the schemas are reserved words of SQL.
func (s *tlsSite) newTeam(name string) *team {
	s.t.Helper()
	m := &team{tlsSite: s, names: reference.Names{
		"DATABASE": name + "-DB", "SCHEMA": "order", "TABLE": "events_2", "RELAY_SLOT": name + "_slot",
		"APP_ROLE": name + "-App", "MIGRATION_ROLE": name + "-Migrator",
		"OWNER_ROLE": name + "-Owner", "DELIVERY_ROLE": name + "-Relay",
		"STREAM": name + "-Events", "PREFIX": name + "-V1", "STREAM_BYTES": "64MB",
		"CONSUMER": name + "-Mail", "CONSUMER_DATABASE": name + "-MailDB", "CONSUMER_SCHEMA": "user",
		"CONSUMER_ROLE": name + "-Mailer", "WATCHER_ROLE": name + "-Watch", "WATCHER_USER": name + "-Watcher",
		"POSTGRES_HOSTS": s.pg.Addr(), "CONSUMER_HOSTS": s.pg.Addr(), "POSTGRES_CA": s.postgresCA,
		"NATS_SERVERS": "tls://" + strings.Join(s.natsAddrs, ",tls://"), "NATS_CA": s.natsCA,
		"SECRETS": filepath.Join(s.dir, name), "LISTEN": s.freeAddr(), "WATCHER_LISTEN": s.freeAddr(),
	}}
	file := m.pageBlock("STREAM_BYTES=")
	for variable, example := range reference.ChecklistNames(s.t, reference.ManualPage(s.t, "production.md")) {
		if own := m.names[variable]; own == "" || own == example {
			s.t.Fatalf("the team has no %s of its own", variable)
		}
		file = assign(file, variable, m.names[variable])
	}
	s.writeFile(name+".names", file)

	m.logins = strings.NewReplacer(
		"shop.names", name+".names",
		"ADMINISTRATOR:PASSWORD", "administrator:secret",
		"OWNER:PASSWORD", "administrator:secret",
	).Replace(m.pageBlock(". ./shop.names"))
	m.logins = assign(m.logins, "ADMIN_NATS_URL", s.natsURL("admin"))
	m.logins = assign(m.logins, "DELIVERY_PASSWORD", "first1")
	m.logins = assign(m.logins, "WATCHER_PASSWORD", "second2")

	s.must(os.Mkdir(m.names["SECRETS"], 0o700))
	s.writeFile(name+"/pgpass", m.fill("*:*:*:$DELIVERY_ROLE:first1\n*:*:*:$WATCHER_ROLE:second2\n"))
	s.writeFile(name+"/nats-password", "secret\n")
	s.writeFile(name+m.fill("/nats-password-$WATCHER_USER"), "secret\n")

	m.sql("administrator", "postgres", `CREATE ROLE "$MIGRATION_ROLE"; GRANT "$MIGRATION_ROLE" TO CURRENT_USER`)
	m.createDatabase("$DATABASE", "$SCHEMA", "$APP_ROLE")
	m.createDatabase("$CONSUMER_DATABASE", "$CONSUMER_SCHEMA", "$CONSUMER_ROLE")
	return m
}

// within returns the team for a subtest, which fails, and ends its processes, on its own.
func (m *team) within(t *testing.T) *team {
	site := *m.tlsSite
	site.terminal = &terminal{guide: &guide{t: t, env: m.env}, dir: m.dir}
	sub := *m
	sub.tlsSite = &site
	return &sub
}

// assign changes the value that a script gives to a variable.
func assign(script, variable, value string) string {
	return regexp.MustCompile(`\b`+variable+`=\S+`).ReplaceAllLiteralString(script, variable+"='"+value+"'")
}

// createDatabase creates a database that has no schema public, and that admits only its service's role.
func (m *team) createDatabase(database, schema, role string) {
	m.t.Helper()
	m.sql("administrator", "postgres", fmt.Sprintf(`CREATE DATABASE %q OWNER "$MIGRATION_ROLE"`, database))
	m.execAt(m.pg.URL(m.fill(database)), "DROP SCHEMA public")
	m.sql("administrator", database, fmt.Sprintf(`CREATE SCHEMA %[2]q AUTHORIZATION "$MIGRATION_ROLE";
		CREATE ROLE %[3]q LOGIN PASSWORD 'secret';
		ALTER ROLE %[3]q SET search_path = %[2]q;
		REVOKE CONNECT ON DATABASE %[1]q FROM PUBLIC;
		GRANT CONNECT ON DATABASE %[1]q TO %[3]q`, database, schema, role))
}

// fill puts the team's names into a text of the test. The page's texts are left to the shell.
func (m *team) fill(text string) string {
	return os.Expand(text, func(variable string) string { return m.names[variable] })
}

func (m *team) login(role, database string) string { return m.fill(loginURL(m.pg, role, database)) }

func (m *team) sql(role, database, statements string) {
	m.t.Helper()
	m.execAt(m.login(role, database), m.fill(statements))
}

func (m *team) pageBlock(words string) string {
	m.t.Helper()
	return reference.BlockWith(m.t, reference.ManualPage(m.t, "production.md"), words)
}

// asRelay returns the lines that give a terminal the variables of step 5.
func (m *team) asRelay() string {
	m.t.Helper()
	return m.logins + "\n" + m.pageBlock("export DATABASE_URL=")
}

// setUp takes steps 2 to 6.
func (m *team) setUp(partitioned bool) {
	m.t.Helper()
	m.addNATSUsers(m.paste(m.logins, m.pageBlock("permissions:")))
	if partitioned {
		m.open("production.md", "Create the table")
		m.paste(m.logins, m.quoted("relay outbox create"))
	}
	m.paste(m.logins, m.pageBlock("relay setup"))
	output := m.paste(m.logins, m.pageBlock("GRANT pg_monitor"))
	if m.pg.Major() < 16 {
		m.execAt(m.pg.URL("postgres"), regexp.MustCompile(`ALTER ROLE .*`).FindString(output))
	}
	m.paste(m.logins, m.pageBlock("OWNER TO"))
	m.startRelays()
	m.paste(m.asRelay(), m.pageBlock("relay outbox ddl"))
	m.startService()
}

// start runs a block in a terminal of its own. relay replaces the shell, so that signals reach it.
func (m *team) start(variables, command string) *sandbox.Process {
	m.t.Helper()
	return m.launch(variables + "\n" + strings.Replace(m.pageBlock(command), command, "exec "+command, 1))
}

func (m *team) awaitLog(process *sandbox.Process, text string) {
	m.t.Helper()
	sandbox.WaitFor(m.t, harness.Limit, "the log says "+text, func() (bool, error) {
		if !process.Running() {
			m.t.Fatal("the process has exited")
		}
		return strings.Contains(process.Tail(), text), nil
	})
}

func (m *team) startRelays() {
	m.t.Helper()
	leader := m.start(m.asRelay(), "relay run")
	m.awaitLog(leader, "msg=leading")
	standby := m.start(m.asRelay()+"\nRELAY_LISTEN="+m.freeAddr(), "relay run")
	m.awaitLog(standby, "standing by")
	m.relays = []*sandbox.Process{standby, leader}
}

func (m *team) stopRelays() {
	m.t.Helper()
	for _, relay := range m.relays {
		m.interrupt(relay)
	}
	m.awaitTrue("$DATABASE", "SELECT NOT active FROM pg_replication_slots WHERE slot_name = '$RELAY_SLOT'")
}

func (m *team) dropSlot() {
	m.t.Helper()
	m.sql("administrator", "$DATABASE", "SELECT pg_drop_replication_slot('$RELAY_SLOT')")
}

func (m *team) startService() {
	service := inbox.Service{
		Name: m.names["CONSUMER"], Stream: m.names["STREAM"], PruneOlderThan: 12 * 24 * time.Hour,
		DatabaseURL: m.login("$CONSUMER_ROLE", "$CONSUMER_DATABASE"),
		NATSURL:     m.natsURL(m.names["CONSUMER"]), NATSOptions: []nats.Option{nats.RootCAs(m.natsCA)},
		Config: inbox.Config{Log: sandbox.Logger(m.t)},
		Handlers: inbox.Handlers{
			m.fill("$PREFIX.order.placed"): func(context.Context, pgx.Tx, inbox.Message) error { return nil },
		},
	}
	ctx := m.t.Context()
	var running sync.WaitGroup
	running.Go(func() {
		if err := inbox.Serve(ctx, service); err != nil {
			m.t.Error(err)
		}
	})
	m.t.Cleanup(running.Wait)
}

// teamInsert is the application's insert of one event.
const teamInsert = `INSERT INTO $TABLE (topic, payload) VALUES ('order.placed', '{}') RETURNING id`

func (m *team) emit() {
	m.t.Helper()
	m.sql("$APP_ROLE", "$DATABASE", teamInsert)
	m.emitted++
}

func (m *team) awaitTrue(database, query string) {
	m.t.Helper()
	conn := sandbox.Connect(m.t, m.login("administrator", database))
	sandbox.WaitFor(m.t, harness.Limit, query, func() (holds bool, err error) {
		err = conn.QueryRow(m.t.Context(), m.fill(query)).Scan(&holds)
		return holds, err
	})
}

func (m *team) awaitHandled() {
	m.t.Helper()
	m.awaitTrue("$CONSUMER_DATABASE", fmt.Sprintf(`SELECT count(*) = %d FROM "$CONSUMER_SCHEMA".processed_events`, m.emitted))
}
