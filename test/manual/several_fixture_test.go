package manual

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

const (
	severalPage   = "several-services.md"
	severalReadme = "../examples/services/README.md"
)

// The lines of the page that start the five processes.
const (
	runOrdersRelay   = ". ./orders.env && relay run"
	runPaymentsRelay = ". ./payments.env && relay run"
	runOrders        = ". ./orders.env && services orders"
	runPayments      = ". ./payments.env && services payments"
	runOverview      = ". ./overview.env && services overview"
)

// several is the example of docs/several-services.md, set up by an administrator who is no superuser.
// Only the addresses and the administrator differ from the example's files.
type several struct {
	*terminal
	servers   map[string]*sandbox.Postgres // by service
	broker    *sandbox.NATS
	js        jetstream.JetStream         // of the user admin
	processes map[string]*sandbox.Process // by the line that has started them

	natsOptions *server.Options // with which the broker has started
}

// followSeveral sets the three services up, and starts all processes but payments.
func followSeveral(t *testing.T, program string, twoClusters bool) *several {
	t.Helper()
	s := &several{terminal: newTerminal(t, program), processes: map[string]*sandbox.Process{}}
	s.must(os.CopyFS(s.dir, os.DirFS("../../examples/services")))
	first := s.startCluster()
	s.servers = map[string]*sandbox.Postgres{"orders": first, "payments": first, "overview": first}
	if twoClusters {
		s.servers["payments"] = s.startCluster()
	}
	s.startBroker()
	for service, pg := range s.servers {
		s.edit(service+".env", "127.0.0.1:5432", pg.Addr())
		s.edit(service+".env", "postgres:secret", "administrator:secret")
		s.edit(service+".env", "127.0.0.1:4222", s.broker.Addr())
	}
	s.edit("orders.env", "127.0.0.1:9464", s.freeAddr())
	s.edit("payments.env", "127.0.0.1:9465", s.freeAddr())

	for _, service := range []string{"orders", "payments", "overview"} {
		s.createDatabase(service)
		s.paste(loadFile(service), s.block("sh"))
		if service != "overview" {
			s.createOutbox(service)
		}
	}

	s.open(severalReadme, "Start the processes")
	lines := []string{runOrdersRelay, runPaymentsRelay, runOrders, runPayments, runOverview}
	if shown := s.block("sh"); shown != strings.Join(lines, "\n") {
		t.Fatalf("the page starts other processes:\n%s", shown)
	}
	s.start(runOrdersRelay, runPaymentsRelay, runOrders, runOverview)
	return s
}

func loadFile(service string) string { return ". ./" + service + ".env" }

// harness.StartCluster starts a server with the checklist's settings, and with a system identifier of its own.
func (s *several) startCluster() *sandbox.Postgres {
	s.t.Helper()
	pg, err := sandbox.StartPostgres(s.t.Context(), sandbox.PostgresConfig{
		Major: sandbox.PG(s.t).Major(), Fresh: true,
		Settings: map[string]string{"max_slot_wal_keep_size": "20GB", "track_commit_timestamp": "on"},
	})
	s.must(err)
	s.t.Cleanup(func() { _ = pg.Close() })
	s.createAdministrator(pg)
	return pg
}

// startBroker starts NATS with the users and the storage limit of nats.conf.
func (s *several) startBroker() {
	s.t.Helper()
	configure := func(o *server.Options) {
		o.Users = s.natsConf().Users
		o.JetStreamMaxStore = s.natsConf().JetStreamMaxStore
		s.natsOptions = o
	}
	broker, err := sandbox.StartNATS(s.t.Context(), sandbox.NATSConfig{Configure: configure})
	s.must(err)
	s.t.Cleanup(func() { _ = broker.Close() })
	s.broker = broker
	nc, err := nats.Connect(s.natsAdmin())
	s.must(err)
	s.t.Cleanup(nc.Close)
	s.js, err = jetstream.New(nc)
	s.must(err)
}

func (s *several) natsConf() *server.Options {
	s.t.Helper()
	var parsed server.Options
	s.must(parsed.ProcessConfigString(s.readFile("nats.conf")))
	return &parsed
}

// reloadBroker stands in for a signal, because the broker runs in the test's process.
func (s *several) reloadBroker() {
	s.t.Helper()
	options := s.natsOptions.Clone()
	options.Users = s.natsConf().Users
	s.must(s.broker.Server().ReloadOptions(options))
}

func (s *several) natsAdmin() string { return "nats://admin:secret@" + s.broker.Addr() }

func (s *several) createDatabase(service string) {
	s.t.Helper()
	s.open(severalReadme, "Create the database")
	s.paste(loadFile(service), s.block("sh"))
}

// createOutbox lets the superuser grant REPLICATION, in place of a managed service.
func (s *several) createOutbox(service string) {
	s.t.Helper()
	s.open(severalReadme, "Create the outbox")
	if output := s.paste(loadFile(service), s.block("sh")); strings.Contains(output, "level=WARN") {
		s.t.Errorf("the set-up of %s warns", service)
	}
	superuser := "ADMIN_DATABASE_URL='" + s.servers[service].URL(service) + "'"
	s.paste(loadFile(service), superuser, s.block("sh"))
}

func (s *several) start(lines ...string) {
	s.t.Helper()
	for _, line := range lines {
		s.processes[line] = s.launch(line)
	}
}

func (s *several) stop(line string) {
	s.t.Helper()
	s.interrupt(s.processes[line])
}

// eventually repeats commands that only read, until they succeed.
func (s *several) eventually(lines ...string) (output string) {
	s.t.Helper()
	sandbox.WaitFor(s.t, harness.Limit, "the commands succeed", func() (_ bool, err error) {
		output, err = s.try(lines...)
		return err == nil, err
	})
	return output
}

// natsEntry returns the entry of a user in the text of nats.conf.
func natsEntry(t *testing.T, conf, user string) string {
	t.Helper()
	entry := regexp.MustCompile(`(?s)\{user: ` + user + `,.*?\}\}`).FindString(conf)
	if entry == "" {
		t.Fatalf("nats.conf has no user %s", user)
	}
	return entry
}
