package watcher

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/reference"
)

func TestMain(m *testing.M) {
	sandbox.Main()
	os.Exit(sandbox.Run(m))
}

// scene is a stream, and an inbox in a schema of its own. The test plays the service "billing", and runs the watcher
// round by round, with the manual's role.
type scene struct {
	t      testing.TB
	owner  *pgx.Conn
	js     jetstream.JetStream
	stream string
	role   string

	inboxURL string            // the watcher's
	nats     stream.ConnConfig // the watcher's
	limits   limits.Set
	watcher  *Watcher
	log      bytes.Buffer
}

func newScene(t testing.TB) *scene {
	return newSceneOn(t, sandbox.Database(t), sandbox.JetStream(t).URL(), strings.ToUpper(sandbox.Name(t)))
}

func newSceneOn(t testing.TB, databaseURL, natsURL, streamName string) *scene {
	s := &scene{t: t, stream: streamName, role: sandbox.Name(t), nats: stream.ConnConfig{URL: natsURL}, limits: sandbox.PatientLimits()}
	s.limits.WatchSweep = time.Hour
	s.connect(databaseURL)
	s.exec(`CREATE SCHEMA "Billing"`)
	s.exec(inbox.DDL())
	s.exec(s.manual(`CREATE ROLE "` + s.role + `"[^;]*;`))
	s.exec(`GRANT USAGE ON SCHEMA "Billing" TO ` + s.role + `; ALTER ROLE ` + s.role + ` SET search_path = "Billing"`)
	s.grant()
	s.inboxURL = databaseURL
	s.editURL(func(u *url.URL) { u.User = url.UserPassword(s.role, "secret") })

	nc, err := nats.Connect(natsURL, nats.Timeout(sandbox.Patience))
	s.check(err)
	t.Cleanup(nc.Close)
	s.js, err = jetstream.New(nc, jetstream.WithDefaultTimeout(sandbox.Patience))
	s.check(err)
	_, err = s.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: s.stream, Subjects: []string{s.stream + ".>"}})
	s.check(err)
	s.register("billing")
	s.restart()
	return s
}

func (s *scene) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *scene) connect(databaseURL string) {
	conn, err := pgx.Connect(s.t.Context(), databaseURL)
	s.check(err)
	s.t.Cleanup(func() { servers.HangUp(s.t.Context(), conn) })
	s.owner = conn
	s.exec(`SET search_path = "Billing"`)
}

func (s *scene) exec(sql string, args ...any) {
	s.t.Helper()
	_, err := s.owner.Exec(s.t.Context(), sql, args...)
	s.check(err)
}

// manual returns all passages of the production checklist that match a pattern, with the scene's role as the watcher's.
func (s *scene) manual(pattern string) string {
	page := reference.Checklist(s.t, reference.Names{"WATCHER_ROLE": s.role})
	found := regexp.MustCompile(pattern).FindAllString(page, -1)
	if len(found) == 0 {
		s.t.Fatalf("the manual has no %s", pattern)
	}
	return strings.Join(found, "\n")
}

func (s *scene) grant() { s.exec(s.manual(`GRANT SELECT .* TO "` + s.role + `";`)) }

func (s *scene) editURL(edit func(*url.URL)) {
	u, err := url.Parse(s.inboxURL)
	s.check(err)
	edit(u)
	s.inboxURL = u.String()
}

func (s *scene) proxy(target string) *sandbox.Proxy {
	proxy, err := sandbox.StartProxy(s.t.Context(), target)
	s.check(err)
	s.t.Cleanup(func() { _ = proxy.Close() })
	return proxy
}

// proxyDatabase puts a proxy between a new watcher and PostgreSQL.
func (s *scene) proxyDatabase() (proxy *sandbox.Proxy) {
	s.editURL(func(u *url.URL) {
		proxy = s.proxy(u.Host)
		u.Host = proxy.Addr()
	})
	s.restart()
	return proxy
}

// register creates a service's JetStream consumer and its rows, or changes its filter to some topics.
func (s *scene) register(name string, topics ...string) {
	cfg := jetstream.ConsumerConfig{Durable: name, AckPolicy: jetstream.AckAllPolicy, AckWait: time.Hour, MaxAckPending: -1}
	for _, topic := range topics {
		cfg.FilterSubjects = append(cfg.FilterSubjects, s.stream+"."+topic)
	}
	_, err := s.js.CreateOrUpdateConsumer(s.t.Context(), s.stream, cfg)
	s.check(err)
	s.exec(`INSERT INTO inbox_consumers VALUES ($1, $2, $2) ON CONFLICT DO NOTHING`, s.stream, name)
	s.exec(`INSERT INTO inbox_horizons VALUES ($1) ON CONFLICT DO NOTHING`, name)
}

// publish stores events with random ids, and returns those.
func (s *scene) publish(topic string, n int) (ids []string) {
	var acks []jetstream.PubAckFuture
	for range n {
		id := uuid.NewString()
		ack, err := s.js.PublishAsync(s.stream+"."+topic, make([]byte, 250), jetstream.WithMsgID(id), jetstream.WithStallWait(sandbox.Patience))
		s.check(err)
		ids = append(ids, id)
		acks = append(acks, ack)
	}
	for _, ack := range acks {
		select {
		case <-ack.Ok():
		case err := <-ack.Err():
			s.t.Fatal(err)
		}
	}
	return ids
}

func (s *scene) record(name string, ids []string) {
	s.exec(`INSERT INTO processed_events (consumer, event_id, processed_at) SELECT $1, unnest($2::text[]), clock_timestamp()`, name, ids)
}

func (s *scene) lose(ids []string) {
	s.exec(`DELETE FROM processed_events WHERE consumer = 'billing' AND event_id = ANY ($1)`, ids)
}

// fetch takes a service's next n messages, and returns the last one, whose ack counts for all.
func (s *scene) fetch(name string, n int) (last jetstream.Msg) {
	consumer, err := s.js.Consumer(s.t.Context(), s.stream, name)
	s.check(err)
	batch, err := consumer.Fetch(n, jetstream.FetchMaxWait(sandbox.Patience))
	s.check(err)
	for last = range batch.Messages() {
		n--
	}
	if n != 0 {
		s.t.Fatalf("%d messages did not come: %v", n, batch.Error())
	}
	return last
}

func (s *scene) ack(name string, n int) { s.check(s.fetch(name, n).DoubleAck(s.t.Context())) }

// handle publishes events, which billing records and acks.
func (s *scene) handle(n int) (ids []string) {
	ids = s.publish("order", n)
	s.record("billing", ids)
	s.ack("billing", n)
	return ids
}

// restart replaces the watcher with a new one.
func (s *scene) restart() {
	keepSearchPath := func(_ context.Context, c *pgx.ConnConfig) error {
		servers.KeepSearchPath(c)
		return nil
	}
	w := New(Config{
		Inbox: servers.Config{DatabaseURL: s.inboxURL, BeforeConnect: keepSearchPath},
		NATS:  s.nats, DefaultStream: s.stream, Log: slog.New(slog.NewTextHandler(&s.log, nil)),
	})
	s.t.Cleanup(func() { w.close(s.t.Context()) })
	s.watcher = w
}

func (s *scene) context() context.Context { return limits.With(s.t.Context(), s.limits) }

// sweepOneBlock lets each round sweep a single block.
func (s *scene) sweepOneBlock() { s.limits.WatchSweep = time.Nanosecond }

func (s *scene) get(path string) *httptest.ResponseRecorder {
	response := httptest.NewRecorder()
	s.watcher.Handler().ServeHTTP(response, httptest.NewRequestWithContext(s.t.Context(), http.MethodGet, path, nil))
	return response
}

// gauges has the sum of each gauge's series, by its name without the prefix.
type gauges map[string]float64

// absent stands for a gauge that has no series.
const absent = -1

var sample = regexp.MustCompile(`(?m)^inbox_(\w+)\{.*\} (\S+)$`)

func (s *scene) round() gauges {
	s.t.Helper()
	s.check(s.watcher.step(s.context()))
	sums := gauges{}
	for _, m := range sample.FindAllStringSubmatch(s.get("/metrics").Body.String(), -1) {
		value, err := strconv.ParseFloat(m[2], 64)
		s.check(err)
		sums[m[1]] += value
	}
	return sums
}

// expect runs a round, and compares some of its gauges.
func (s *scene) expect(want gauges) {
	s.t.Helper()
	got := s.round()
	for name, wanted := range want {
		value, shown := got[name]
		if !shown {
			value = absent
		}
		if value != wanted {
			s.t.Fatalf("%s is %v, want %v, in %v\n%s", name, value, wanted, got, &s.log)
		}
	}
}

func (s *scene) expectLost(n int) {
	s.t.Helper()
	s.expect(gauges{"lost_effects": float64(n), "unknown_effects": 0, "watcher_blind": 0})
}

func (s *scene) expectBlind(reason string) {
	s.t.Helper()
	s.log.Reset()
	s.expect(gauges{"watcher_blind": 1, "lost_effects": absent, "unknown_effects": absent, "checked_timestamp_seconds": absent})
	s.expectLog(fmt.Sprintf(`code=watcher_blind reason=.*%s`, reason))
}

func (s *scene) expectLog(pattern string) {
	s.t.Helper()
	if !regexp.MustCompile(pattern).Match(s.log.Bytes()) {
		s.t.Errorf("the log lacks %s:\n%s", pattern, &s.log)
	}
}
