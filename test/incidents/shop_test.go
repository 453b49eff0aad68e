package incidents

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/rig"
)

// The table effects has no key, so it takes whatever the handler does.
const effectsTable = `CREATE TABLE effects (event_id text)`

// shop is a relay, the service "shipping", which handles the topic "order", and a watcher. It belongs to one test.
type shop struct {
	*harness.World
	t                 *testing.T
	inboxURL, natsURL string

	relay                  *harness.Relay
	watcher                *sandbox.Process
	relayAddr, watcherAddr string
	stopService            func()
	handlerSQL             string   // a further statement of the services that start from now on
	topics                 []string // likewise, their topics
	serviceLog             *slog.Logger

	relayScrape, watcherScrape string
	rollbackScrape             string // see awaitRollback
	scrapedAt                  time.Time
	story                      []phase
}

// incident begins a test. The long run leaves these tests to the module deploy, which selects them with -run.
func incident(t *testing.T) {
	t.Helper()
	t.Parallel()
	sandbox.Full(t)
}

// newShop creates the tables, and starts only the relay. Without a URL, the inbox is in the producer's database.
func newShop(t *testing.T, cfg harness.Config, inboxURL string) *shop {
	t.Helper()
	w := harness.New(t, cfg)
	w.Limits.StreamPause = 500 * time.Millisecond
	w.Limits.StreamBackoff = 500 * time.Millisecond
	s := &shop{World: w, t: t, inboxURL: cmp.Or(inboxURL, w.Database), natsURL: w.NC.Opts.Servers[0]}
	s.topics = []string{"order"}
	s.serviceLog = sandbox.Logger(t)
	s.relayAddr = s.freeAddr()
	s.watcherAddr = s.freeAddr()
	s.exec(s.inboxURL, inbox.DDL()+effectsTable)
	s.startRelay()
	t.Cleanup(s.writeStory)
	return s
}

// openShop also starts the service and the watcher, and begins the story with some orders that go well.
func openShop(t *testing.T, cfg harness.Config, inboxURL string) *shop {
	t.Helper()
	s := newShop(t, cfg, inboxURL)
	s.startService(s.inboxURL)
	s.startWatcher(quickRounds())
	s.order(20)
	s.expectHealth()
	return s
}

func ownPostgres(t *testing.T, settings map[string]string) *sandbox.Postgres {
	t.Helper()
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{Settings: settings})
	sandbox.Require(t, err)
	t.Cleanup(func() { _ = pg.Close() })
	return pg
}

func (s *shop) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *shop) freeAddr() string {
	addr, err := sandbox.FreeAddr(s.t.Context())
	s.must(err)
	return addr
}

func (s *shop) startRelay(flags ...string) {
	s.relay = s.StartCommand(append([]string{"run", "--listen", s.relayAddr}, flags...)...)
}

func (s *shop) subjects(topics ...string) (subjects []string) {
	for _, topic := range topics {
		subjects = append(subjects, s.Subject(topic))
	}
	return subjects
}

func (s *shop) startService(databaseURL string) {
	further := s.handlerSQL
	service := inbox.Service{
		Name: "shipping", Stream: s.StreamName, Subjects: s.subjects(s.topics...),
		DatabaseURL: databaseURL, NATSURL: s.natsURL, Config: inbox.Config{Batch: 50, Log: s.serviceLog},
		Handle: func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
			_, err := tx.Exec(ctx, `INSERT INTO effects VALUES ($1);`+further, pgx.QueryExecModeSimpleProtocol, m.ID)
			return err
		},
	}
	ctx, cancel := context.WithCancel(s.Context())
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := inbox.Serve(ctx, service); err != nil {
			s.t.Error(err)
		}
	})
	s.stopService = func() {
		cancel()
		serving.Wait()
	}
	s.t.Cleanup(s.stopService)
}

// connect waits until the database answers, because the tests restart their servers.
func (s *shop) connect(url string) (conn *pgx.Conn) {
	s.t.Helper()
	sandbox.WaitFor(s.t, harness.Limit, "the database answers", func() (done bool, err error) {
		if conn, err = pgx.Connect(s.t.Context(), url); err != nil {
			return false, err
		}
		err = conn.Ping(s.t.Context()) // a pooler accepts a login without its server, and then closes the connection
		return err == nil, err
	})
	return conn
}

func (s *shop) exec(url, sql string, args ...any) {
	s.t.Helper()
	conn := s.connect(url)
	defer conn.Close(s.t.Context())
	_, err := conn.Exec(s.t.Context(), sql, args...)
	s.must(err)
}

// value returns the result of a query for one value.
func value[T any](s *shop, url, sql string) (result T) {
	s.t.Helper()
	conn := s.connect(url)
	defer conn.Close(s.t.Context())
	s.must(conn.QueryRow(s.t.Context(), sql).Scan(&result))
	return result
}

// publish commits events, and waits until the stream has them.
func (s *shop) publish(topic string, events int) {
	s.t.Helper()
	before := s.Count()
	s.exec(s.Database, `INSERT INTO outbox (topic, payload) SELECT $1, '{}' FROM generate_series(1, $2)`, topic, events)
	s.WaitCount(before + events)
}

// order publishes orders, and waits for their acks.
func (s *shop) order(events int) {
	s.t.Helper()
	s.publish("order", events)
	last := s.Stream().CachedInfo().State.LastSeq
	sandbox.WaitFor(s.t, harness.Limit, "the orders are acked", func() (bool, error) {
		consumer, err := s.JS.Consumer(s.t.Context(), s.StreamName, "shipping")
		return err == nil && consumer.CachedInfo().AckFloor.Stream >= last, err
	})
}

// lost counts the orders without an effect, by the outbox and the handler's own table alone. It fails the test at a
// doubled effect, and at an effect without an order.
func (s *shop) lost() int {
	s.t.Helper()
	owed := map[string]bool{}
	for _, id := range value[[]string](s, s.Database, `SELECT array_agg(id::text) FROM outbox WHERE topic = 'order'`) {
		owed[id] = true
	}
	for _, id := range value[[]string](s, s.inboxURL, `SELECT array_agg(event_id) FROM effects`) {
		if !owed[id] {
			s.t.Fatalf("event %s has a second effect, or is not in the outbox", id)
		}
		delete(owed, id)
	}
	return len(owed)
}

// verify runs the runbook's command, demands an exit code, and returns the output.
func (s *shop) verify(want int, flags ...string) string {
	s.t.Helper()
	code, stdout, stderr := s.Do(append([]string{"verify", "--inbox-url", s.inboxURL, "--consumer", "shipping"}, flags...)...)
	if code != want {
		s.t.Fatalf("verify exits with %d, want %d:\n%s%s", code, want, stdout, stderr)
	}
	return stdout
}

// paste gives the redeliver command in an output to a shell. It fills in the URLs that hide a password.
func (s *shop) paste(output string) {
	s.t.Helper()
	line := regexp.MustCompile(`relay inbox redeliver .*`).FindString(output)
	if line == "" {
		s.t.Fatalf("no command to paste:\n%s", output)
	}
	line = strings.Replace(line, "--inbox-url URL", `--inbox-url "$CONSUMER_DATABASE_URL"`, 1)
	line = strings.Replace(line, "--database-url URL", `--database-url "$DATABASE_URL"`, 1)
	self, err := os.Executable()
	s.must(err)
	shell := exec.CommandContext(s.t.Context(), "sh", "-c", `relay() { "$0" "$@"; }; `+line, self)
	settings := []string{"CONSUMER_DATABASE_URL=" + s.inboxURL, "DATABASE_URL=" + s.Database, "NATS_URL=" + s.natsURL}
	shell.Env = rig.Relay{Env: settings, Limits: s.Limits}.Command().Env
	if answer, err := shell.CombinedOutput(); err != nil {
		s.t.Fatalf("%s: %v\n%s", line, err, answer)
	}
}

// shell pastes a block of the manual, with the shop's stream and database, and returns its output.
func (s *shop) shell(block string) string {
	s.t.Helper()
	script := "CONSUMER_DATABASE_URL=$0\n" + strings.ReplaceAll(block, "OUTBOX", s.StreamName)
	return harness.Execute(s.t, s.t.TempDir(), "sh", "-ec", script, s.inboxURL)
}

// awaitRetries waits until the service has handled all that was redelivered.
func (s *shop) awaitRetries() {
	s.t.Helper()
	sandbox.WaitFor(s.t, harness.Limit, "the redelivered events are handled", func() (bool, error) {
		return value[int](s, s.inboxURL, `SELECT count(*) FROM inbox_dead`) == 0, nil
	})
}

// The exit codes of verify.
const (
	balanced    = 0
	notBalanced = 3
)

// cure follows the runbook, which must end the alert.
func (s *shop) cure() {
	s.t.Helper()
	s.paste(s.verify(notBalanced))
	s.expectHealth()
}
