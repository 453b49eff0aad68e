package clients

import (
	"cmp"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

const (
	placed    = "outbox.order.placed"
	cancelled = "outbox.order.cancelled"

	ownTables = `CREATE TABLE effects (n serial, id text, seen text);
		CREATE TABLE members (id int UNIQUE); CREATE TABLE deferred (id int UNIQUE INITIALLY DEFERRED)`
	closeGate = `SELECT pg_advisory_lock(1)`
	openGate  = `SELECT pg_advisory_unlock(1)`
	atTheGate = `FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'`

	cured = "CURED=1" // the handler only has its effect, whatever the event says
)

// site has the servers of the service shipping. No relay runs unless a case starts one.
type site struct {
	*fixture.Scene
	service     program
	concurrency int    // of a package's replicas
	partitions  int    // of the subjects, or 0
	aggregate   string // of each event that names none, so that those keep their order
	dir         string // see readyFile
}

func newSite(t *testing.T, service program) *site {
	t.Helper()
	broker := sandbox.NATSWithPermissions(t, checklistFor(t, mostPartitions))
	return &site{service: service, concurrency: 1, Scene: fixture.NewScene(t, harness.Config{
		NATSURL: "nats://admin:secret@" + broker.Addr(), NATSAddr: broker.Addr(), StreamName: "OUTBOX",
		DDL: []string{ownTables}, NoSlot: true,
	})}
}

// useDatabase makes the test and later replicas use another database.
func (s *site) useDatabase(address string) {
	s.Database = address
	s.Conn = sandbox.Connect(s.T, address)
}

// useOwnPostgres moves the service to a new server, which a case may stop.
func (s *site) useOwnPostgres(settings map[string]string) *sandbox.Postgres {
	pg := harness.OwnPostgres(s.T, settings)
	s.useDatabase(pg.URL("postgres"))
	s.Exec(ownTables)
	return pg
}

// databaseThrough returns the database's URL with the address of a proxy.
func (s *site) databaseThrough(proxy *sandbox.Proxy) string {
	address, err := url.Parse(s.Database)
	s.Must(err)
	address.Host = proxy.Addr()
	return address.String()
}

// narrowRole creates the inbox's tables and a role that may neither update a claim nor use inbox_consumers.
// It returns the role's name, and its variable for a replica.
func (s *site) narrowRole() (role, login string) {
	role = sandbox.Name(s.T)
	s.Exec(inbox.DDL())
	s.Exec(strings.ReplaceAll(`CREATE ROLE :role LOGIN PASSWORD 'secret';
		GRANT SELECT, INSERT ON processed_events TO :role;
		GRANT ALL ON effects, effects_n_seq, inbox_dead, inbox_horizons TO :role`, ":role", role))
	if s.service.script == goScript {
		s.Exec(`GRANT ALL ON inbox_sequences TO ` + role)
	}
	if s.concurrency > 1 {
		s.Exec(`GRANT SELECT, INSERT, UPDATE, DELETE ON inbox_held TO ` + role)
	}
	address, err := url.Parse(s.Database)
	s.Must(err)
	address.User = url.UserPassword(role, "secret")
	return role, "DATABASE_URL=" + address.String()
}

// replica starts the service, with variables that override the usual ones.
func (s *site) replica(env ...string) *sandbox.Process {
	s.T.Helper()
	usual := []string{
		"CONSUMER=shipping", "SUBJECTS=" + placed,
		"DATABASE_URL=" + s.Database, "NATS_URL=nats://shipping:secret@" + s.NATSProxy.Addr(),
	}
	if s.concurrency > 1 {
		usual = append(usual, "CONCURRENCY="+strconv.Itoa(s.concurrency))
	}
	env = append(usual, env...)
	for i, variable := range env {
		env[i] = s.withTemplates(variable)
	}
	return s.service.start(s.T, env...)
}

func (p program) start(t testing.TB, env ...string) *sandbox.Process {
	t.Helper()
	process, err := sandbox.StartProcess(t.Context(), sandbox.ProcessConfig{Path: p.interpreter, Args: []string{p.script}, Env: env})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = process.Close()
		if strings.Contains(process.Tail(), "secret") {
			t.Error("the service has shown a password")
		}
		if t.Failed() {
			t.Logf("replica %d:\n%s", process.PID(), process.Tail())
		}
	})
	return process
}

func (s *site) awaitLog(replica *sandbox.Process, text string) {
	s.T.Helper()
	sandbox.WaitFor(s.T, harness.Limit, "the log has "+text, func() (bool, error) {
		return strings.Contains(replica.Tail(), text), nil
	})
}

// awaitLines waits until the log has a text in several lines, each of which may take its time.
func (s *site) awaitLines(replica *sandbox.Process, text string, lines int) {
	s.T.Helper()
	for n := range lines {
		sandbox.WaitFor(s.T, harness.Limit, "the log has once more: "+text, func() (bool, error) {
			return harness.Lines(replica.Tail(), text) > n, nil
		})
	}
}

func (s *site) expectLines(replica *sandbox.Process, text string, want int) {
	s.T.Helper()
	if got := harness.Lines(replica.Tail(), text); got != want {
		s.T.Errorf("the log has %q in %d lines, want %d", text, got, want)
	}
}

func (s *site) exitCode(replica *sandbox.Process) int {
	s.T.Helper()
	sandbox.WaitFor(s.T, harness.Limit, "the replica exits", func() (bool, error) { return !replica.Running(), nil })
	code, err := replica.Wait(s.T.Context())
	s.Must(err)
	return code
}

func (s *site) terminate(replica *sandbox.Process) {
	s.T.Helper()
	s.Must(replica.Signal(syscall.SIGTERM))
	if code := s.exitCode(replica); code != 0 {
		s.T.Errorf("asked to stop, the replica exits with %d", code)
	}
}

// event returns a message whose payload is its id. The ids that testdata knows also say what the handler does.
func event(id string) *nats.Msg {
	return &nats.Msg{Subject: placed, Header: nats.Header{outbox.HeaderMsgID: {id}}, Data: []byte(strconv.Quote(id))}
}

func (s *site) publish(ids ...string) {
	s.T.Helper()
	for _, id := range ids {
		s.publishMsg(event(id))
	}
}

// publishMsg stores a message. If its id has been there before, it waits out the duplicate window.
func (s *site) publishMsg(m *nats.Msg) {
	s.T.Helper()
	if s.aggregate != "" && m.Header != nil && m.Header.Get(outbox.HeaderAggregateID) == "" {
		m.Header.Set(outbox.HeaderAggregateID, s.aggregate)
	}
	key := cmp.Or(m.Header.Get(outbox.HeaderAggregateID), s.aggregate)
	m = &nats.Msg{Subject: s.partitioned(m.Subject, key), Header: m.Header, Data: m.Data}
	sandbox.WaitFor(s.T, harness.Limit, "the message is stored", func() (bool, error) {
		ack, err := s.JS.PublishMsg(s.T.Context(), m)
		return err == nil && !ack.Duplicate, err
	})
}

// impatientConsumer creates the JetStream consumers with a short ack_wait, so that an unanswered event soon comes again.
// It returns the one of the site's aggregate.
func (s *site) impatientConsumer() (own jetstream.Consumer) {
	s.T.Helper()
	for i, durable := range s.durables() {
		config := jetstream.ConsumerConfig{Durable: durable, MaxAckPending: 1, AckWait: time.Second}
		if s.service.script == goScript {
			config = inbox.ConsumerConfig(durable)
			handOverSoon(&config)
		}
		config.FilterSubject = s.withToken(placed, strconv.Itoa(i))
		consumer, err := s.JS.CreateConsumer(s.T.Context(), "OUTBOX", config)
		s.Must(err)
		if durable == s.durable() {
			own = consumer
		}
	}
	return own
}

// awaitIdle waits until the service has acked all its messages, and has emptied its queues.
func (s *site) awaitIdle() *jetstream.ConsumerInfo {
	s.T.Helper()
	info := s.awaitAcks()
	if s.concurrency > 1 {
		sandbox.WaitFor(s.T, 2*harness.Limit, "the queues are empty", func() (bool, error) {
			return s.Text(`SELECT count(*) FROM inbox_held WHERE stream = 'OUTBOX'`) == "0", nil
		})
	}
	return info
}

// awaitAcks waits for the acks of all JetStream consumers, and returns the info of the one of the site's aggregate.
func (s *site) awaitAcks() (own *jetstream.ConsumerInfo) {
	s.T.Helper()
	for _, durable := range s.durables() {
		if info := s.awaitAcksOf(durable); durable == s.durable() {
			own = info
		}
	}
	return own
}

func (s *site) awaitAcksOf(durable string) (info *jetstream.ConsumerInfo) {
	s.T.Helper()
	sandbox.WaitFor(s.T, 2*harness.Limit, "all messages are acked", func() (bool, error) {
		consumer, err := s.JS.Consumer(s.T.Context(), "OUTBOX", durable)
		if err != nil {
			return false, err
		}
		info = consumer.CachedInfo()
		// NumPending can lag behind a message that has just been stored.
		return info.NumPending == 0 && info.NumAckPending == 0 && info.Delivered.Stream >= s.lastFor(info.Config), nil
	})
	return info
}

// lastFor returns the highest sequence of the messages that match a consumer's filter.
func (s *site) lastFor(consumer jetstream.ConsumerConfig) (sequence uint64) {
	filters := consumer.FilterSubjects
	if len(filters) == 0 {
		filters = []string{cmp.Or(consumer.FilterSubject, ">")}
	}
	for _, filter := range filters {
		if m, err := s.Stream().GetLastMsgForSubject(s.T.Context(), filter); err == nil {
			sequence = max(sequence, m.Sequence)
		}
	}
	return sequence
}

// expectEffects waits for the acks, and demands one effect of each of these events, in this order, and no other.
func (s *site) expectEffects(ids ...string) {
	s.T.Helper()
	s.awaitIdle()
	s.expectRows(`SELECT id FROM effects ORDER BY n`, ids...)
}

func (s *site) expectDead(ids ...string) {
	s.T.Helper()
	s.expectRows(`SELECT event_id FROM inbox_dead ORDER BY stream_sequence`, ids...)
}

func (s *site) expectRows(query string, want ...string) {
	s.T.Helper()
	rows, _ := s.Conn.Query(s.T.Context(), query)
	got, err := pgx.CollectRows(rows, pgx.RowTo[string])
	s.Must(err)
	if !slices.Equal(got, want) {
		s.T.Fatalf("%s:\ngot  %q\nwant %q", query, got, want)
	}
}

// retryAll asks for a retry of each dead letter, and waits until the service has served the requests.
func (s *site) retryAll() {
	s.T.Helper()
	_, err := inbox.AskRetryAll(s.T.Context(), s.Conn, "shipping", nil)
	s.Must(err)
	s.Await(`NOT EXISTS (SELECT FROM inbox_dead WHERE attempts < 0)`)
}
