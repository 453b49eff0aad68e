package app

import (
	"log/slog"
	"strings"

	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/internal/workflow"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// group is a set of shared settings. Every command accepts all shared settings, so that the same flags or variables fit
// every command. A command shows and checks only the groups that it needs.
type group int

const (
	groupPostgres group = 1 << iota // database-url
	groupTable                      // table
	groupSlot                       // slot, publication
	groupNATS                       // nats-*, js-domain
	groupStream                     // stream
	groupSubject                    // subject
	groupOutput                     // json
	groupLog                        // log-level, log-format
)

// Beside its groups, a command can declare how it treats the stored set-up. By default one that has tables or a stream,
// and connects, reads it for the settings that are not given, and fails if it cannot.
const (
	followsSetup   = groupLog << (iota + 1) // the command reads it by itself, whenever it changes
	checksSetup                             // it also refuses settings that contradict it, since its work is permanent
	reportsOutages                          // it continues without it, in order to report that PostgreSQL cannot be asked
	ignoresSetup                            // it never connects to the producer's database
)

// sharedSettings are the settings that more than one command has.
type sharedSettings struct {
	databaseURL, slot, publication, table *setting
	passwordCommand                       *setting
	layout, column, header                *setting // how the table is made

	natsURL, natsCreds, natsNkey, natsUser, natsPassword, natsToken, natsContext *setting
	natsPasswordFile, natsTokenFile                                              *setting
	natsCA, natsCert, natsKey, natsTLSFirst, natsInboxPrefix, jsDomain           *setting
	jsAPIPrefix                                                                  *setting

	stream, subject, fence *setting

	json, logLevel, logFormat *setting

	help *setting

	all []*setting // in the order of the help
}

// newSharedSettings declares the shared settings. The order of the calls of add and nats is that of the help.
func newSharedSettings() *sharedSettings {
	var all []*setting
	add := func(g group, name, def, help string) *setting {
		s := newSetting(name, def, help)
		s.group = g
		all = append(all, s)
		return s
	}
	nats := func(env, name, help string) *setting {
		s := add(groupNATS, name, "", help)
		s.env = []string{env}
		s.optional = true
		return s
	}
	s := &sharedSettings{
		databaseURL: add(groupPostgres, "database-url", "",
			"PostgreSQL `URL`, or a libpq, JDBC or Npgsql connection string; libpq's PG* variables supply the defaults"),
		passwordCommand: add(groupPostgres, "database-password-command", "",
			"`command` that prints a short-lived password for $PGUSER at $PGHOST:$PGPORT; cached for 5 minutes"),
		table: add(groupTable, setup.NameTable, outbox.DefaultTable, "`name` of an outbox table, as in SQL, or '*.outbox' for that table in every schema; "+
			"repeatable"),
		layout: add(groupTable, setup.NameLayout, "", "table `layout`: default, or debezium for its outbox event router, which also sets the subject to "+
			outbox.DebeziumLayout().Subject.String()),
		column: add(groupTable, setup.NameColumn, "", "column mapping as `part=name`, for example topic=event_type; the parts are "+
			strings.Join(outbox.Parts(), ", ")+"; repeatable"),
		header: add(groupTable, setup.NameHeader, "", "additional message header as `Name=text`, with columns in braces, for example 'Tenant={tenant_id}'; "+
			"repeatable"),
		slot: add(groupSlot, "slot", slot.DefaultSlot, "`name` of the replication slot"),
		publication: add(groupSlot, setup.NamePublication, slot.DefaultPublication,
			"`name` of the publication, case-sensitive"),

		natsURL:      nats("NATS_URL", "nats-url", "`URL` of the NATS server, or a comma-separated list"),
		natsCreds:    nats("NATS_CREDS", "nats-creds", "credentials `file`"),
		natsNkey:     nats("NATS_NKEY", "nats-nkey", "`file` with an nkey seed"),
		natsUser:     nats("NATS_USER", "nats-user", "user `name`"),
		natsPassword: nats("NATS_PASSWORD", "nats-password", "`password`; the variable is safer than the command line"),
		natsToken:    nats("NATS_TOKEN", "nats-token", "`token`; the variable is safer than the command line"),
		natsPasswordFile: nats("NATS_PASSWORD_FILE", "nats-password-file",
			"`file` with the password, reread for each connection"),
		natsTokenFile: nats("NATS_TOKEN_FILE", "nats-token-file", "`file` with the token, reread for each connection"),
		natsContext:   nats("NATS_CONTEXT", "nats-context", "`name` of a nats CLI context; flags and variables override it"),
		natsCA:        nats("NATS_CA", "nats-tls-ca", "CA certificate `file`"),
		natsCert:      nats("NATS_CERT", "nats-tls-cert", "client certificate `file`"),
		natsKey:       nats("NATS_KEY", "nats-tls-key", "client key `file`"),
		natsTLSFirst:  nats("RELAY_NATS_TLS_FIRST", "nats-tls-first", "start with the TLS handshake, for servers with handshake_first"),
		natsInboxPrefix: nats("RELAY_NATS_INBOX_PREFIX", "nats-inbox-prefix",
			"`prefix` of reply subjects instead of _INBOX, so that permissions can keep replies private"),
		jsDomain:    nats("RELAY_JS_DOMAIN", "js-domain", "`name` of the JetStream domain"),
		jsAPIPrefix: nats("RELAY_JS_API_PREFIX", "js-api-prefix", "`subject` under which the account imports the JetStream API"),

		stream: add(groupStream, setup.NameStream, publisher.DefaultStream, "`name` of the stream"),
		subject: add(groupSubject, setup.NameSubject, outbox.DefaultTemplate,
			"subject `template` with columns in braces; only topic and a final column may contain dots; "+
				"{partition:N} is one of N numbers, by the aggregate"),
		fence: add(groupStream, setup.NameFence, string(stream.FenceAuto), "`fence` against a replaced leader: stream, subject (for a shared stream), "+
			"none (only the duplicate window), plain (none, and no batch headers: for consumers that forward messages), "+
			"or auto, which chooses between the first two"),

		json:     add(groupOutput, "json", "", "print JSON"),
		logLevel: add(groupLog, "log-level", "info", "minimum log `level`: debug, info, warn or error"),
		logFormat: add(groupLog, "log-format", "", "`format` of the log on stderr: people, text or json; "+
			"by default people on a terminal, otherwise text"),
	}
	s.all = all
	s.help = &setting{name: "help", names: []string{"help", "h"}, help: "show this help", group: groupLog, bool: true}
	s.refineConnections()
	s.refineSetup()
	s.refineOutput()
	return s
}

// refineConnections sets what the settings of both servers' connections need beyond their declarations.
func (s *sharedSettings) refineConnections() {
	for _, credential := range []*setting{s.databaseURL, s.passwordCommand, s.natsPassword, s.natsToken} {
		credential.syntax = literalSyntax
		credential.optional = true
		credential.secrecy = secretValue
	}
	s.databaseURL.secrecy = addressValue
	s.databaseURL.env = append(s.databaseURL.env, "DATABASE_URL")
	s.natsURL.def = stream.DefaultURL
	s.natsURL.optional = false
	s.natsURL.secrecy = addressValue
	s.natsTLSFirst.bool = true
}

// refineSetup sets what the settings of the set-up need beyond their declarations.
func (s *sharedSettings) refineSetup() {
	s.table.repeat = true
	s.table.syntax = tableSyntax
	s.layout.optional = true
	s.layout.choices = []string{setup.Debezium, setup.DefaultLayout}
	s.column.repeat = true
	s.column.optional = true
	s.column.syntax = columnSyntax
	s.header.repeat = true
	s.header.optional = true
	s.header.syntax = headerSyntax
	s.publication.syntax = nameSyntax
	s.fence.choices = []string{string(stream.FenceAuto), string(stream.FenceStream), string(stream.FenceSubject), string(stream.FenceNone), string(stream.FencePlain)}
}

// refineOutput sets what the settings of output and log need beyond their declarations.
func (s *sharedSettings) refineOutput() {
	s.json.bool = true
	s.logLevel.choices = []string{"debug", "info", "warn", "error"}
	s.logLevel.aliases = map[string]string{"warning": "warn", "information": "info"}
	s.logFormat.choices = []string{logPeople, logText, logJSON}
}

// envName returns the name of a flag's variable: RELAY_DATABASE_URL for database-url.
func envName(flag string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// common holds the values of the shared settings. Fields outside the requested groups are zero, or have their defaults.
type common struct {
	servers.Config
	json    bool
	log     *slog.Logger
	logJSON bool // programs read the log
	setup   bool // the command is a step of relay setup, so it prints no next command

	given       setup.Setup  // the part of the set-up that flags and variables specify
	stored      setup.Stored // as resolve has read it from PostgreSQL; zero before, and if it was not read
	unread      bool         // resolve has failed to read it, and the command continues with defaults
	changeSetup bool         // --change-setup: the given set-up may replace the stored one

	argument string // "" for a command that takes none
}

func (c common) pipeline() workflow.Pipeline {
	return workflow.Pipeline{Config: c.Config, Given: c.given, Stored: c.stored, ChangeSetup: c.changeSetup, Log: c.log}
}

// next returns a line with the command to type next.
func (c common) next(command string) string {
	if c.setup {
		return ""
	}
	return "  next: " + c.complete(command) + "\n"
}

// complete adds to a command in an answer the flags that the stored set-up does not replace.
func (c common) complete(command string) string {
	return servers.Config{Flags: c.neededFlags()}.Typed(command)
}

// read parses the settings of the groups.
func (s *sharedSettings) read(r *reader, groups group) common {
	var c common
	if groups&groupPostgres != 0 {
		c.Database = s.readDatabase(r)
		c.DatabaseURL = r.text(s.databaseURL)
		_, c.DatabaseGiven = r.raw(s.databaseURL)
		if command := strings.TrimSpace(r.text(s.passwordCommand)); command != "" {
			c.BeforeConnect = servers.PasswordCommand(command)
		}
	}
	c.given = s.readSetup(r, groups)
	c.Config, _ = c.given.Apply(c.Config) // readSetup has reported and removed the invalid values
	if groups&groupSlot != 0 {
		c.Slot.Slot = r.text(s.slot)
		named, _ := r.lookUp(s.slot)
		c.Slot.SlotOmitted = len(named) == 0
		s.checkNames(r, c.Slot)
	}
	if groups&groupNATS != 0 {
		c.NATS = s.readNATS(r)
	}
	if groups&groupOutput != 0 {
		c.json = r.flag(s.json)
	}
	return c
}

// checkNames complains of an invalid name of the slot or the publication. It validates each name in a configuration
// that is otherwise valid, so that the complaint names the right flag.
func (s *sharedSettings) checkNames(r *reader, c slot.Config) {
	invalid := func(name, publication string) bool {
		return slot.Config{Slot: name, Publication: publication, Tables: []outbox.Table{{Name: "t"}}}.Validate() != nil
	}
	if invalid(c.Slot, slot.DefaultPublication) {
		r.wrong(s.slot, c.Slot, "want [a-z0-9_]{1,63}, PostgreSQL's rule for slot names")
	}
	if invalid(slot.DefaultSlot, c.Publication) {
		r.wrong(s.publication, c.Publication, "want 1 to 63 bytes")
	}
}
