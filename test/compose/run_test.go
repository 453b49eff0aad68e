package compose_test

import (
	"context"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

const (
	setUpLimit   = 30 * time.Second // of one set-up command
	deliverLimit = 30 * time.Second // from the commit to the message
)

// start runs a service's command line with its environment, except that the servers are those of the sandbox.
func start(t *testing.T, binary string, s types.ServiceConfig, database, natsURL string) *sandbox.Process {
	t.Helper()
	var env []string
	for key, value := range s.Environment {
		switch {
		case value == nil:
			continue
		case key == "RELAY_DATABASE_URL":
			env = append(env, key+"="+as(t, *value, database))
		case key == "RELAY_LISTEN":
			env = append(env, key+"=127.0.0.1:0") // the file's port is the container's own
		case key == "NATS_URL":
			env = append(env, key+"="+natsURL)
		default:
			env = append(env, key+"="+*value)
		}
	}
	proc, err := sandbox.StartProcess(t.Context(), sandbox.ProcessConfig{Path: binary, Args: s.Command, Env: env})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := proc.Close(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Logf("relay %s:\n%s", strings.Join(s.Command, " "), proc.Tail())
		}
	})
	return proc
}

// as returns the URL of the sandbox's database for the user of the file's URL. The sandbox has the superuser's password, the file
// that of the others.
func as(t *testing.T, file, database string) string {
	t.Helper()
	from, err := url.Parse(file)
	if err != nil {
		t.Fatal(err)
	}
	to, err := url.Parse(database)
	if err != nil {
		t.Fatal(err)
	}
	if from.User.Username() != sandbox.Superuser {
		to.User = from.User
	}
	return to.String()
}

func wait(t *testing.T, proc *sandbox.Process, what string, limit time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	code, err := proc.Wait(ctx)
	if err != nil || code != 0 {
		t.Fatalf("%s: exit %d, %v\n%s", what, code, err, proc.Tail())
	}
	for line := range strings.Lines(proc.Tail()) {
		if strings.Contains(line, "WARN") && strings.Contains(line, "RELAY_") {
			t.Errorf("%s complains about its environment: %s", what, line)
		}
	}
}

// up does what docker compose up does, then commits an event and sees it in the stream, then stops the relay.
func up(t *testing.T, binary string) {
	t.Helper()
	database, natsURL := sandbox.Database(t), sandbox.JetStream(t).URL()
	project := load(t, types.Mapping{"RELAY_PASSWORD": `it's "so" $1`})
	services := relays(t, project)
	makeRole(t, project, database)

	// Twice, since the set-up services also run when the project is brought up again.
	for _, round := range []string{"first", "second"} {
		for _, s := range services {
			if s.Name != "relay" {
				wait(t, start(t, binary, s, database, natsURL), s.Name+", "+round+" time", setUpLimit)
			}
		}
	}

	relay := services[len(services)-1]
	if relay.Name != "relay" {
		t.Fatalf("the last service is %s, not relay", relay.Name)
	}
	proc := start(t, binary, relay, database, natsURL)
	sql, tail := nextSteps(t)
	query(t, database, sql)
	msg := first(t, natsURL, *relay.Environment["RELAY_STREAM"])
	id := msg.Headers().Get(nats.MsgIdHdr)
	if got := query(t, database, "SELECT id::text FROM "+*relay.Environment["RELAY_TABLE"]); got != id {
		t.Errorf("the message has id %s, the event %s", id, got)
	}
	reader := relay
	reader.Command = append(strings.Fields(tail), "--no-follow")
	shown := start(t, binary, reader, database, natsURL)
	wait(t, shown, tail, setUpLimit)
	if !strings.Contains(shown.Tail(), id) {
		t.Errorf("relay %s shows\n%s", tail, shown.Tail())
	}
	if want := strings.ReplaceAll(*relay.Environment["RELAY_SUBJECT"], "{topic}", "order.created"); msg.Subject() != want {
		t.Errorf("the message is on %s, want %s", msg.Subject(), want)
	}
	if got := string(msg.Data()); got != `{"order": 42}` {
		t.Errorf("the message says %s", got)
	}

	reader.Command = []string{"verify"}
	wait(t, start(t, binary, reader, database, natsURL), "verify", setUpLimit)
	sandbox.WaitFor(t, deliverLimit, "the ledger has a receipt, and the audit a result", func() (bool, error) {
		return query(t, database, `SELECT EXISTS (SELECT FROM relay_state.ledger)
			AND EXISTS (SELECT FROM relay_state.slots WHERE section = 'audit')`) == "t", nil
	})
	if log := proc.Tail(); strings.Contains(log, `"WARN"`) {
		t.Errorf("the relay warns:\n%s", log)
	}

	if err := proc.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	wait(t, proc, "relay after SIGTERM", time.Duration(*relay.StopGracePeriod))
}

// makeRole does what the image of PostgreSQL does with the file's script, and looks at the role: of the attributes it has REPLICATION, and no more.
func makeRole(t *testing.T, project *types.Project, database string) {
	t.Helper()
	scripts := project.Services["postgres"].Configs
	if len(scripts) != 1 || !strings.HasPrefix(scripts[0].Target, "/docker-entrypoint-initdb.d/") || !strings.HasSuffix(scripts[0].Target, ".sql") {
		t.Fatalf("postgres runs no SQL when it is made: %+v", scripts)
	}
	query(t, database, project.Configs[scripts[0].Source].Content)
	t.Cleanup(func() { query(t, database, "DROP OWNED BY relay; DROP ROLE relay") })
	got := query(t, database, `SELECT concat_ws(' ', rolcanlogin, rolreplication, rolsuper, rolcreaterole, rolcreatedb, rolbypassrls) FROM pg_roles WHERE rolname = 'relay'`)
	if got != "t t f f f f" {
		t.Errorf("the role relay is made with login, replication, superuser, createrole, createdb, bypassrls = %s", got)
	}
}

// nextSteps returns the statement and the relay's command that the manual gives to a reader who has brought the project up.
func nextSteps(t *testing.T) (sql, tail string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "docs", "deploying.md"))
	if err != nil {
		t.Fatal(err)
	}
	insert := regexp.MustCompile(`(?m)^docker compose exec postgres psql --username=postgres shop --command="(INSERT .*)"$`).FindSubmatch(text)
	look := regexp.MustCompile(`(?m)^docker compose exec relay /relay (\S+)`).FindSubmatch(text)
	if insert == nil || look == nil {
		t.Fatal("docs/deploying.md has no line that inserts an event, or none that shows it")
	}
	return strings.ReplaceAll(string(insert[1]), `\"`, `"`), string(look[1])
}

// TestFileURLs looks at what up replaces: the services are reached by their names.
func TestFileURLs(t *testing.T) {
	t.Parallel()
	project := load(t, nil)
	postgres := project.Services["postgres"].Environment
	for _, s := range relays(t, project) {
		cfg, err := pgx.ParseConfig(*s.Environment["RELAY_DATABASE_URL"])
		if err != nil {
			t.Fatal(err)
		}
		user := *postgres["POSTGRES_USER"]
		if s.Name == "relay" {
			user = "relay"
		}
		if cfg.Host != "postgres" || cfg.User != user || cfg.Database != *postgres["POSTGRES_DB"] {
			t.Errorf("%s: %s@%s/%s is not the database of the file", s.Name, cfg.User, cfg.Host, cfg.Database)
		}
		u, err := url.Parse(*s.Environment["NATS_URL"])
		if err != nil || u.Host != "nats:4222" {
			t.Errorf("%s: NATS_URL is %s, %v", s.Name, *s.Environment["NATS_URL"], err)
		}
	}
}

// query runs a statement as the superuser and returns the first value that it answers.
func query(t *testing.T, database, sql string) (value string) {
	t.Helper()
	ctx := context.WithoutCancel(t.Context())
	conn, err := pgx.Connect(ctx, database)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(ctx)
	results, err := conn.PgConn().Exec(ctx, sql).ReadAll()
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	for _, r := range results {
		if len(r.Rows) > 0 {
			value = string(r.Rows[0][0])
		}
	}
	return value
}

// first waits for the stream's first message.
func first(t *testing.T, natsURL, stream string) jetstream.Msg {
	t.Helper()
	nc, err := nats.Connect(natsURL, nats.Timeout(deliverLimit))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), deliverLimit)
	defer cancel()
	consumer, err := js.CreateConsumer(ctx, stream, jetstream.ConsumerConfig{})
	if err != nil {
		t.Fatal(err)
	}
	msg, err := consumer.Next(jetstream.FetchMaxWait(deliverLimit))
	if err != nil {
		t.Fatalf("no message within %v: %v", deliverLimit, err)
	}
	return msg
}
