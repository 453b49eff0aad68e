package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// service fills in what s leaves out. It connects through the proxies.
func (m *consumerWorld) service(s Service) Service {
	s.Name, s.Stream = m.name, cmp.Or(s.Stream, m.name)
	if s.Config.DB == nil {
		s.DatabaseURL = cmp.Or(s.DatabaseURL, strings.Replace(m.url, sandbox.PG(m.t).Addr(), m.pgProxy.Addr(), 1))
	}
	s.NATSURL = cmp.Or(s.NATSURL, "nats://"+m.natsProxy.Addr())
	if s.Handle == nil && s.Config.HandleBatch == nil && s.Handlers == nil {
		s.Handle = effect
	}
	return s
}

func (m *consumerWorld) serve(s Service) *running {
	r := &running{log: &logBuffer{}}
	s.Config.Log = r.log.logger()
	ctx, cancel := context.WithCancel(m.consumerContext())
	done := make(chan error, 1)
	go func() { done <- Serve(ctx, m.service(s)) }()
	r.stop = sync.OnceValue(func() error {
		cancel()
		return <-done
	})
	m.t.Cleanup(func() {
		if err := r.stop(); err != nil {
			m.t.Errorf("Serve ended: %v", err)
		}
		if m.t.Failed() {
			m.t.Logf("Serve:\n%s", r.log.String())
		}
	})
	return r
}

func (m *consumerWorld) consumerConfig(name string) jetstream.ConsumerConfig {
	m.t.Helper()
	consumer, err := m.stream.Consumer(m.t.Context(), name)
	m.must(err)
	return consumer.CachedInfo().Config
}

// asRole returns the database's URL for a new role with these privileges.
func (m *consumerWorld) asRole(privileges string) string {
	m.t.Helper()
	role := sandbox.Name(m.t)
	m.exec(`CREATE ROLE ` + role + ` LOGIN PASSWORD 'secret'; REVOKE CREATE ON SCHEMA public FROM PUBLIC; GRANT ` + privileges + ` TO ` + role)
	return m.asUser(role, "secret")
}

func (m *consumerWorld) asUser(name, password string) string {
	u, err := url.Parse(m.url)
	m.must(err)
	u.User = url.UserPassword(name, password)
	return u.String()
}

func TestServeWaitsAndCreatesWhatIsMissing(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.keepProductionLimits()
	m.dropTables()
	m.must(m.stream.DeleteConsumer(t.Context(), m.name))
	m.publishMany(10, 2)
	m.must(m.pgProxy.Refuse(t.Context(), true))
	m.must(m.natsProxy.Refuse(t.Context(), true))
	r := m.serve(Service{Subjects: []string{m.name + ".x"}})
	r.log.wait(t, "server=PostgreSQL")
	m.must(m.pgProxy.Refuse(t.Context(), false))
	r.log.wait(t, "server=NATS")
	m.must(m.natsProxy.Refuse(t.Context(), false))
	m.untilRows("effects", 10)
	m.expect(10, 2)
	if log := r.log.String(); strings.Contains(log, "other settings") || strings.Contains(log, "pool_max_conns") {
		t.Error("Serve warns of its own settings")
	}
}

func TestServeStopsWhileItWaits(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.keepProductionLimits()
	m.must(m.natsProxy.Refuse(t.Context(), true))
	r := m.serve(Service{})
	r.log.wait(t, "server=NATS")
	m.must(r.stop())
}

func TestServeLeavesASilentBroker(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	m := openConsumerWorld(t)
	m.keepProductionLimits()
	other, err := sandbox.StartProxy(t.Context(), sandbox.JetStream(t).Addr())
	m.must(err)
	t.Cleanup(func() { _ = other.Close() })
	m.serve(Service{NATSURL: m.natsProxy.Addr() + "," + other.Addr(), NATSOptions: []nats.Option{nats.DontRandomize()}})
	m.publishNumbered(0, 1)
	m.expect(1, 1)
	m.natsProxy.Freeze()
	m.publishNumbered(1, 1)
	m.expect(2, 1)
}

// An old replica must not take away the subjects that a new one has added.
func TestServeOnlyAddsSubjects(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.FilterSubject, c.MaxAckPending = c.Durable+".old", 77 })
	both := []string{m.name + ".old", m.name + ".x"}
	newer := m.serve(Service{Subjects: both})
	newer.log.wait(t, "max_ack_pending is 77, not 1000")
	m.serve(Service{Subjects: both[:1]}).log.wait(t, "the filter is")
	if c := m.consumerConfig(m.name); !slices.Equal(filterOf(c), both) || c.MaxAckPending != 77 {
		t.Errorf("filter %v, max_ack_pending %d", filterOf(c), c.MaxAckPending)
	}
	m.publishMany(4, 2)
	m.expect(4, 2)
	m.serve(Service{}).log.wait(t, "added subjects")
	if got := filterOf(m.consumerConfig(m.name)); len(got) > 0 {
		t.Errorf("a service of all subjects has the filter %v", got)
	}
}

func TestServePartitions(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.serve(Service{
		Subjects:          []string{m.name + ".{partition:2}.a", m.name + ".{partition:2}.b"},
		ConfigureConsumer: func(c *jetstream.ConsumerConfig) { c.MaxAckPending = 50 },
	})
	for i, subject := range []string{"0.c", "0.a", "0.b", "1.a", "1.b"} {
		msg := m.message(subject, fmt.Sprint(i), 0)
		msg.Subject = m.name + "." + subject
		_, err := m.js.PublishMsg(t.Context(), msg)
		m.must(err)
	}
	m.until(`SELECT string_agg(event_id, ' ' ORDER BY event_id) = '0.a 0.b 1.a 1.b' FROM effects`)
	if got := m.consumerConfig(m.name + "-1").MaxAckPending; got != 50 {
		t.Errorf("max_ack_pending is %d", got)
	}
}

func TestServeBesideOlderTables(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	t.Run("a role that may not add the others", func(t *testing.T) {
		t.Parallel()
		m := openConsumerWorld(t)
		m.oldTables()
		r := m.serve(Service{DatabaseURL: m.asRole("ALL ON ALL TABLES IN SCHEMA public")})
		m.publishMany(2, 1)
		m.expect(2, 1)
		r.log.wait(t, "could not be created")
	})
	t.Run("in a later schema of the search_path", func(t *testing.T) {
		t.Parallel()
		m := openConsumerWorld(t)
		m.oldTables()
		m.exec(`CREATE SCHEMA AUTHORIZATION CURRENT_USER`)
		m.exec(claim, m.name, "done")
		m.publish("done", "", 0)
		m.serve(Service{})
		m.expect(0, 0)
		m.until(`to_regclass('public.inbox_held') IS NOT NULL`)
	})
}

func TestServeNamesWhatIsWrong(t *testing.T) {
	t.Parallel()
	m, bare := openConsumerWorld(t), openConsumerWorld(t)
	bare.dropTables()
	guarded := sandbox.NATSServer(t, &server.Options{Users: []*server.User{{
		Username: "mute", Password: "secret", Permissions: &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{">"}}},
	}}}).ClientURL()
	for want, s := range map[string]Service{
		"password authentication failed": {DatabaseURL: m.asUser("nobody", "hunter2")},
		"does not exist":                 {DatabaseURL: sandbox.PG(t).URL("no_such_database")},
		"read DatabaseURL":               {DatabaseURL: "postgres://u:hunter2@[/"},
		"relay outbox ddl --inbox":       {DatabaseURL: bare.asRole("ALL ON effects")},
		"NATSURL is not a URL":           {NATSURL: "nats://u:hunter2@["},
		"Authorization Violation":        {NATSURL: guarded, NATSOptions: []nats.Option{nats.UserInfo("mute", "hunter2")}},
		"Permissions Violation":          {NATSURL: guarded, NATSOptions: []nats.Option{nats.UserInfo("mute", "secret")}},
		"secure connection":              {NATSOptions: []nats.Option{nats.Secure()}},
		"relay setup":                    {Stream: "NO_SUCH_STREAM"},
		"numbers of partitions":          {Subjects: []string{"a.{partition:2}", "b.{partition:3}"}},
		"Hold excludes GapWait":          {Config: Config{Hold: true, OnGap: GapWait}},
		"or Config.DB":                   {DatabaseURL: m.url, Config: Config{DB: m.pool}},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			if want == "Permissions Violation" { // the request has to time out
				sandbox.Long(t)
			}
			ctx, cancel := context.WithTimeout(m.consumerContext(), limit)
			defer cancel()
			s.Config.Log = sandbox.Logger(t)
			if err := Serve(ctx, m.service(s)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("Serve returns %v", err)
			}
		})
	}
	if err := Serve(t.Context(), Service{}); !errors.Is(err, ErrConfig) {
		t.Errorf("without settings: %v", err)
	}
}

// The permissions are those of the production checklist.
func TestServePrunesABusyConsumer(t *testing.T) {
	t.Parallel()
	allowed := &server.Permissions{Subscribe: &server.SubjectPermission{Allow: []string{"_INBOX.>"}}, Publish: &server.SubjectPermission{
		Allow: []string{"$JS.API.STREAM.INFO.*", "$JS.API.CONSUMER.*.*.*", "$JS.API.CONSUMER.CREATE.*.*.>", "$JS.API.CONSUMER.MSG.NEXT.*.*", "$JS.ACK.>"},
	}}
	broker := sandbox.NATSServer(t, &server.Options{JetStream: true, StoreDir: t.TempDir(), NoAuthUser: "admin", Users: []*server.User{
		{Username: "admin", Password: "secret"}, {Username: "consumer", Password: "secret", Permissions: allowed},
	}})
	m := openConsumerWorldOn(t, broker.Addr().String())
	const oldID = `INSERT INTO processed_events (consumer, event_id, processed_at) VALUES ($1, 'old', now() - interval '1 day')`
	m.exec(oldID, m.name)
	m.publish("first", "a", 0)
	firstFails := set()
	r := m.serve(Service{
		NATSOptions: []nats.Option{nats.UserInfo("consumer", "secret")}, PruneOlderThan: 2 * time.Hour,
		Config: Config{Attempts: 1000, FirstPause: 5 * time.Millisecond, MaxPause: time.Second},
		Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
			if msg.ID == "later" {
				return errors.New("out of stock")
			}
			return failing(firstFails)(ctx, tx, msg)
		},
	})
	r.log.wait(t, pruneWaits)
	m.publish("later", "b", 0) // the prune does not wait for this one
	firstFails.Store(false)
	r.log.wait(t, "pruned processed_events")
	m.untilRows("processed_events", 1)

	m.exec(oldID, m.name)
	next := pruner{PruneConfig: PruneConfig{DB: m.pool, Name: m.name, Stream: m.stream, OlderThan: 2 * time.Hour}}
	if n, err := next.pruneIfDue(t.Context(), next.noneIsRecent); n != 0 || err != nil {
		t.Errorf("the next replica prunes again: %d, %v", n, err)
	}
}
