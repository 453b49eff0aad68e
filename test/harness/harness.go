// Package harness sets up everything that a relay needs in a test. The relay's own commands create a
// database with an outbox, a stream and a slot. Relays run as processes of their own, and reach the servers
// through proxies, which inject faults.
package harness

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harms"
	"github.com/relay/relay/test/rig"
)

// Limit bounds the wait for anything that should happen at once.
const Limit = 30 * time.Second

// Run is the body of a TestMain: os.Exit(harness.Run(m)). In a process that [World.Start]
// has started it runs the relay.
func Run(m *testing.M) int {
	if rig.IsRelay() {
		return rig.Main()
	}
	sandbox.MoreParallel()
	return sandbox.Run(m)
}

// Config configures the world of a test. The zero value is the usual world.
type Config struct {
	Postgres *sandbox.Postgres // nil: the shared server
	NATSURL  string            // "": the shared server
	NATSAddr string            // host:port of NATSURL, the target of the proxy

	Table  string   // the value of --table; "": public.outbox
	DDL    []string // statements that create the table; nil: relay outbox create
	Stream func(*jetstream.StreamConfig)
	NoSlot bool
	Flags  []string // additional flags for every relay command

	StreamName string // for a test with a NATS server of its own; "": a unique name

	// ProductionTimeouts is for tests of outages, takeovers, upgrades and the manual's commands. Other worlds have
	// patient timeouts, so that a stall of the machine changes no result. A flag overrides both.
	ProductionTimeouts bool
}

// World has everything that a relay needs: a database, a stream, a slot, and the proxies to both servers.
type World struct {
	t testing.TB

	Database    string // URL without the proxy
	Conn        *pgx.Conn
	NC          *nats.Conn
	JS          jetstream.JetStream
	Slot        string
	Publication string
	Table       string
	StreamName  string
	flags       []string

	// Limits are those of the commands and relays that start from now on. A test of one limit changes its field.
	Limits limits.Set
	env    []string // of relays

	password  string         // must not appear in any output
	PGProxy   *sandbox.Proxy // between relays and PostgreSQL
	NATSProxy *sandbox.Proxy // between relays and NATS
	databaseV string         // URL through PGProxy
	natsV     string         // URL through NATSProxy
	watch     *Watch         // nil unless one is running
}

// New makes a world that lasts as long as the test.
func New(t testing.TB, cfg Config) *World {
	t.Helper()
	pg := cfg.Postgres
	if pg == nil {
		pg = sandbox.PG(t)
	}
	if cfg.NATSURL == "" {
		server := sandbox.JetStream(t)
		cfg.NATSURL, cfg.NATSAddr = server.URL(), server.Addr()
	}
	w := &World{
		t: t, Database: sandbox.DatabaseOn(t, pg), Slot: sandbox.Name(t), Table: cfg.Table,
		StreamName: cmp.Or(cfg.StreamName, sandbox.Name(t)), flags: cfg.Flags,
	}
	w.Publication, w.password = w.Slot, pg.Password()
	if w.Table == "" {
		w.Table = "public.outbox"
	}
	w.PGProxy, w.NATSProxy = Proxy(t, pg.Addr()), Proxy(t, cfg.NATSAddr)
	w.databaseV = strings.Replace(w.Database, pg.Addr(), w.PGProxy.Addr(), 1)
	w.natsV = strings.Replace(cfg.NATSURL, cfg.NATSAddr, w.NATSProxy.Addr(), 1)
	if !cfg.ProductionTimeouts {
		w.Limits = sandbox.PatientLimits()
		w.env = patientEnv()
	}
	w.connect(cfg.NATSURL)
	w.setUp(cfg)
	return w
}

// patientEnv returns the variables that make a relay patient. Unlike flags, they suit every command.
func patientEnv() []string {
	patience := sandbox.Patience.String()
	return []string{"RELAY_SESSION_TIMEOUT=" + patience, "RELAY_ACK_TIMEOUT=" + patience}
}

// Context returns the test's context with the world's Limits, for relay's code that runs in the test's process.
func (w *World) Context() context.Context { return limits.With(w.t.Context(), w.Limits) }

// Proxy starts a proxy that ends with the test.
func Proxy(t testing.TB, target string) *sandbox.Proxy {
	t.Helper()
	p, err := sandbox.StartProxy(t.Context(), target)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close() })
	return p
}

func (w *World) connect(natsURL string) {
	w.t.Helper()
	var err error
	if w.Conn, err = pgx.Connect(w.t.Context(), w.Database); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = w.Conn.Close(context.Background()) })
	timeout := nats.Timeout(cmp.Or(w.Limits.Connect, nats.DefaultTimeout))
	w.NC, err = nats.Connect(natsURL, timeout, nats.MaxReconnects(-1), nats.ReconnectWait(50*time.Millisecond))
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(w.NC.Close)
	if w.JS, err = jetstream.New(w.NC); err != nil {
		w.t.Fatal(err)
	}
}

func (w *World) setUp(cfg Config) {
	w.t.Helper()
	if cfg.DDL == nil {
		w.MustDo("outbox", "create")
	}
	for _, ddl := range cfg.DDL {
		w.Exec(ddl)
	}
	stream := jetstream.StreamConfig{Name: w.StreamName, Subjects: []string{w.Subjects()}, Discard: jetstream.DiscardNew}
	if cfg.Stream != nil {
		cfg.Stream(&stream)
	}
	sandbox.WaitFor(w.t, Limit, "the stream is created", func() (bool, error) { // a first election can outlast the request
		_, err := w.JS.CreateStream(w.t.Context(), stream)
		return err == nil, err
	})
	w.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), Limit)
		defer cancel()
		_ = w.JS.DeleteStream(ctx, w.StreamName) // some tests delete it themselves
	})
	if !cfg.NoSlot {
		w.MustDo("slot", "create")
	}
}

// Subject returns the subject of a topic. It begins with the stream's name in lower case, because streams of
// one server cannot share subjects.
func (w *World) Subject(topic string) string { return strings.ToLower(w.StreamName) + "." + topic }

// Subjects returns the wildcard for all subjects of the world.
func (w *World) Subjects() string { return w.Subject(">") }

// flagsFor returns the flags that make a relay command use this world.
func (w *World) flagsFor(command []string) []string {
	database, slot := []string{"--database-url", w.databaseV}, []string{"--slot", w.Slot}
	table := []string{"--publication", w.Publication, "--table", w.Table}
	broker := []string{"--nats-url", w.natsV, "--stream", w.StreamName, "--subject", w.Subject("{topic}")}
	var groups [][]string
	switch strings.Join(command[:min(len(command), 2)], " ") {
	case "outbox create":
		groups = [][]string{database, table[2:]}
	case "slot create", "slot release", "slot drop":
		groups = [][]string{database, slot, table}
	case "slot list":
		groups = [][]string{database}
	case "stream create":
		groups = [][]string{broker}
	default: // run, status
		groups = [][]string{database, slot, table, broker}
	}
	return append(slices.Concat(groups...), w.flags...)
}

// Args returns the command line of a relay command in this world, without the program's name.
func (w *World) Args(command ...string) []string {
	words := 1
	if len(command) > 1 && !strings.HasPrefix(command[1], "-") {
		words = 2
	}
	args := append([]string{}, command[:words]...)
	args = append(args, w.flagsFor(command)...)
	return append(args, command[words:]...)
}

// Do runs a relay command in the process of the test.
func (w *World) Do(command ...string) (code int, stdout, stderr string) {
	w.t.Helper()
	var out, errs bytes.Buffer
	args := append([]string{"relay"}, w.Args(command...)...)
	if command[0] == "status" || command[0] == "trace" { // the default port belongs to no test
		args = slices.Insert(args, 2, "--relay=")
	}
	code = app.Run(w.Context(), args, &out, &errs, nil)
	if strings.Contains(out.String()+errs.String(), w.password) {
		w.t.Errorf("relay %s showed the password", strings.Join(command, " "))
	}
	harms.Check(w.t, command, code, out.String(), errs.String())
	return code, out.String(), errs.String()
}

// MustDo is like Do, but the test fails unless the command exits with 0. It returns the command's standard output.
func (w *World) MustDo(command ...string) string {
	w.t.Helper()
	code, stdout, stderr := w.Do(command...)
	if code != 0 {
		w.t.Fatalf("relay %s: exit %d\n%s%s", strings.Join(command, " "), code, stdout, stderr)
	}
	return stdout
}

// Exec runs a statement.
func (w *World) Exec(sql string, args ...any) {
	w.t.Helper()
	if _, err := w.Conn.Exec(w.t.Context(), sql, args...); err != nil {
		w.t.Fatalf("%s: %v", sql, err)
	}
}
