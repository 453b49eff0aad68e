package commands

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// TestDoctorNATS breaks one thing in NATS at a time. The things in PostgreSQL are one healthy doctorWorld's.
func TestDoctorNATS(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	role := newRole(t, sandbox.PG(t), "REPLICATION")
	healthy := newDoctorWorld(t, sandbox.Database(t), role).settle()
	withLarge := func(p *doctorWorld) { // with a slot of its own: doctor reads the next event from it
		large := newDoctorWorld(t, healthy.database, role).settle()
		large.sql(`ALTER TABLE outbox DROP CONSTRAINT relay_can_store`, `INSERT INTO outbox (id, topic, payload) SELECT gen_random_uuid(), 't', to_jsonb(repeat('x', n))
			FROM unnest(ARRAY[10, 1100000, 20]) n`)
		p.name = large.name
	}
	off := startNATS(t, sandbox.NATSConfig{NoJetStream: true})
	strict := startNATS(t, sandbox.NATSConfig{Configure: func(o *server.Options) { o.Accounts, o.Users = users(t) }})
	for _, c := range []struct {
		doctorCase
		stream func(s *jetstream.StreamConfig) // what is not as relay stream create makes it
	}{
		{doctorCase{"nothing", func(*doctorWorld) {}, ""}, nil},
		{doctorCase{"unreachable", func(p *doctorWorld) { p.env = []string{nowhere[1]} }, "!nats_unreachable"}, nil},
		{doctorCase{"off", func(p *doctorWorld) { p.env = []string{"NATS_URL=" + off.URL()} }, "!jetstream_off"}, nil},
		{doctorCase{"missing", func(p *doctorWorld) { p.stream = "NOTHING" }, "!stream_missing"}, nil},
		{doctorCase{"login", func(p *doctorWorld) {
			p.env = []string{"NATS_URL=" + strict.URL(), "NATS_USER=relay", "NATS_PASSWORD=no"}
		}, "!nats_unreachable"}, nil},
		{doctorCase{"publishing", func(p *doctorWorld) { p.signIn(strict, "mute") }, "!nats_permission"}, nil},
		{doctorCase{"asking", func(p *doctorWorld) { p.signIn(strict, "blind") }, "!nats_permission"}, nil},
		{doctorCase{"answers", func(p *doctorWorld) { p.signIn(strict, "deaf") }, "!nats_permission"}, nil},
		{doctorCase{"publishing in part", func(p *doctorWorld) { p.signIn(strict, "part") }, "nats_permission"}, nil},
		{doctorCase{"own rights", func(p *doctorWorld) { p.signIn(strict, "shy") }, ""}, nil}, // not known is not wrong
		{doctorCase{"storage", func(p *doctorWorld) { p.signIn(strict, "poor"); p.fill() }, "!account_storage"}, nil},

		{doctorCase{want: "!stream_no_ack"}, func(s *jetstream.StreamConfig) { s.NoAck = true }},
		{doctorCase{want: "!stream_persist_async"}, func(s *jetstream.StreamConfig) { s.PersistMode = jetstream.AsyncPersistMode }},
		{doctorCase{want: "!stream_counter"}, func(s *jetstream.StreamConfig) { s.AllowMsgCounter, s.Discard = true, jetstream.DiscardOld }},
		{doctorCase{want: "!stream_mirror"}, func(s *jetstream.StreamConfig) {
			s.Mirror, s.Subjects, s.AllowBatchPublish = &jetstream.StreamSource{Name: healthy.stream}, nil, false
		}},
		{doctorCase{want: "!stream_subjects"}, func(s *jetstream.StreamConfig) { s.Subjects = []string{"other." + s.Name} }},
		{doctorCase{want: "stream_subjects_partial"}, func(s *jetstream.StreamConfig) { s.Subjects[0] = strings.Replace(s.Subjects[0], ">", "order", 1) }},
		{doctorCase{want: "stream_fence stream_sources"}, func(s *jetstream.StreamConfig) {
			s.Sources = []*jetstream.StreamSource{{Name: healthy.stream}}
		}},
		{doctorCase{want: "stream_subject_transform"}, func(s *jetstream.StreamConfig) {
			s.SubjectTransform = &jetstream.SubjectTransformConfig{Source: s.Subjects[0], Destination: "to." + s.Subjects[0]}
		}},
		{doctorCase{want: "stream_msg_ttl"}, func(s *jetstream.StreamConfig) { s.AllowMsgTTL = true }},
		{doctorCase{want: "stream_retention"}, func(s *jetstream.StreamConfig) { s.Retention = jetstream.WorkQueuePolicy }},
		{doctorCase{want: "stream_memory"}, func(s *jetstream.StreamConfig) { s.Storage = jetstream.MemoryStorage }},
		{doctorCase{want: "stream_discard_old"}, func(s *jetstream.StreamConfig) { s.Discard, s.MaxMsgs = jetstream.DiscardOld, 1000 }},
		{doctorCase{want: "stream_duplicate_window"}, func(s *jetstream.StreamConfig) { s.Duplicates = time.Second }},
		{doctorCase{want: "stream_not_batched"}, func(s *jetstream.StreamConfig) { s.AllowBatchPublish = false }},
		{doctorCase{want: "stream_subject_limit"}, func(s *jetstream.StreamConfig) { s.MaxMsgsPerSubject = 5 }},
		{doctorCase{want: "stream_max_age"}, func(s *jetstream.StreamConfig) { s.MaxAge = 10 * time.Minute }},
		{doctorCase{"sealed", func(p *doctorWorld) {
			s, err := p.js.Stream(p.Context(), p.stream)
			if err != nil {
				p.Fatal(err)
			}
			config := s.CachedInfo().Config
			config.Sealed = true
			if _, err := p.js.UpdateStream(p.Context(), config); err != nil {
				p.Fatal(err)
			}
		}, "!stream_sealed"}, nil},
		{doctorCase{"full", func(p *doctorWorld) { p.publish(3, p.own()) }, "!stream_full"}, func(s *jetstream.StreamConfig) { s.MaxMsgs = 3 }},
		{doctorCase{"nearly full", func(p *doctorWorld) { p.publish(19, p.own()) }, "stream_full"}, func(s *jetstream.StreamConfig) { s.MaxMsgs = 20 }},
		{doctorCase{"foreign", func(p *doctorWorld) { p.publish(30, p.own()); p.publish(1, "") }, "stream_foreign_messages"}, nil},
		{doctorCase{"another slot", func(p *doctorWorld) { p.publish(2, "other@1 0/1 0") }, "stream_foreign_messages"}, nil},
		{doctorCase{"own messages", func(p *doctorWorld) { p.publish(25, p.own()) }, ""}, nil},
		{doctorCase{"large payload", withLarge, "!payload_too_large !poison_waits table_unchecked"}, nil},
		{doctorCase{"large for the stream", withLarge, "!payload_too_large !poison_waits table_unchecked"}, func(s *jetstream.StreamConfig) { s.MaxMsgSize = 4096 }},
		{doctorCase{"retention", func(p *doctorWorld) { p.flags = append(p.flags, "--retention", "1m") }, "!retention_too_short"}, nil},
	} {
		name := c.name
		if name == "" {
			name = strings.TrimLeft(c.want, "!")
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := newStream(t, healthy, c.stream)
			if c.cause != nil {
				c.cause(p)
			}
			p.diagnose(c.doctorCase, wellKnown)
		})
	}
}

// newStream is the healthy doctorWorld with another stream.
func newStream(t *testing.T, healthy *doctorWorld, change func(*jetstream.StreamConfig)) *doctorWorld {
	t.Helper()
	p := &doctorWorld{
		T: t, db: superuser(t, healthy.database), database: healthy.database, js: healthy.js, name: healthy.name, role: healthy.role,
		env: healthy.env, stream: strings.ToUpper(sandbox.Name(t)),
	}
	p.flags = []string{"--subject", p.stream + ".{topic}"}
	p.makeStream(change)
	return p
}

// makeStream makes the stream as relay stream create does, but for what change does.
func (p *doctorWorld) makeStream(change func(*jetstream.StreamConfig)) {
	p.Helper()
	config := jetstream.StreamConfig{
		Name: p.stream, Subjects: []string{p.stream + ".>"}, Discard: jetstream.DiscardNew, Duplicates: 2 * time.Minute,
		AllowBatchPublish: true, AllowDirect: true,
	}
	if change != nil {
		change(&config)
	}
	if _, err := p.js.CreateStream(p.Context(), config); err != nil {
		p.Fatal(err)
	}
}

func startNATS(t *testing.T, cfg sandbox.NATSConfig) *sandbox.NATS {
	t.Helper()
	n, err := sandbox.StartNATS(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return n
}

// users lets several sign in with the password secret-of-the-role. Each but boss and poor lacks one right.
func users(t *testing.T) ([]*server.Account, []*server.User) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "nats.conf")
	config := strings.ReplaceAll(`
accounts {
  A {
    jetstream: enabled
    users: [
      {user: boss, password: PASSWORD}
      {user: mute, password: PASSWORD, permissions: {publish: {allow: ["$JS.API.>", "$SYS.REQ.USER.INFO"]}}}
      {user: part, password: PASSWORD, permissions: {publish: {deny: "*.secret"}}}
      {user: blind, password: PASSWORD, permissions: {publish: {deny: "$JS.API.STREAM.INFO.*"}}}
      {user: deaf, password: PASSWORD, permissions: {subscribe: {deny: "_INBOX.>"}}}
      {user: reader, password: PASSWORD, permissions: {publish: {allow: [
        "$JS.API.INFO", "$JS.API.STREAM.INFO.*", "$JS.API.STREAM.MSG.GET.*", "$SYS.REQ.USER.INFO"]}}}
      {user: shy, password: PASSWORD, permissions: {publish: {deny: "$SYS.>"}}}
    ]
  }
  B {
    jetstream: {max_file: 64K, max_mem: 0}
    users: [{user: poor, password: PASSWORD}]
  }
}`, "PASSWORD", "secret-of-the-role")
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	options, err := server.ProcessConfigFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return options.Accounts, options.Users
}

// signIn makes the relay a user of that server, where the stream is made again.
func (p *doctorWorld) signIn(n *sandbox.NATS, user string) {
	p.Helper()
	owner := "boss"
	if user == "poor" {
		owner = user
	}
	p.js = jetStream(p.T, n.URL(), nats.UserInfo(owner, "secret-of-the-role"))
	p.env = []string{"NATS_URL=" + n.URL(), "NATS_USER=" + user, "NATS_PASSWORD=secret-of-the-role"}
	p.makeStream(nil)
}

// own is the Relay-Position of a message of this relay.
func (p *doctorWorld) own() string {
	p.Helper()
	var system string
	if err := p.db.QueryRow(p.Context(), `SELECT system_identifier::text FROM pg_control_system()`).Scan(&system); err != nil {
		p.Fatal(err)
	}
	return p.name + "@" + system + " 0/1 0"
}

// publish stores messages that say they come from there; "" says nothing.
func (p *doctorWorld) publish(n int, position string) {
	p.Helper()
	for range n {
		m := nats.NewMsg(p.stream + ".x")
		m.Header["Nats-Msg-Id"] = []string{rand.Text()}
		if position != "" {
			m.Header["Relay-Position"] = []string{position}
		}
		if _, err := p.js.PublishMsg(p.Context(), m); err != nil {
			p.Fatal(err)
		}
	}
}

// fill publishes until there is no room.
func (p *doctorWorld) fill() {
	p.Helper()
	m := nats.NewMsg(p.stream + ".x")
	m.Header["Relay-Position"] = []string{p.own()}
	var err error
	for n := 0; err == nil && n < 10000; n++ {
		m.Header["Nats-Msg-Id"] = []string{rand.Text()}
		_, err = p.js.PublishMsg(p.Context(), m)
	}
	if _, full := errors.AsType[*jetstream.APIError](err); !full {
		p.Fatal(err)
	}
}

// relay setup chooses the longest window that the server allows, and only the server's limit can end that warning.
func TestDoctorNamesTheServersLimitOnTheDuplicateWindow(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	limit := time.Minute
	broker := startNATS(t, sandbox.NATSConfig{Configure: func(o *server.Options) { o.JetStreamLimits.Duplicates = limit }})
	role := newRole(t, sandbox.PG(t), "REPLICATION")
	p := newDoctorWorld(t, sandbox.Database(t), role)
	p.env = []string{"NATS_URL=" + broker.URL()}
	p.settle()
	p.diagnose(doctorCase{want: "stream_duplicate_window"}, wellKnown)
	shows(t, relay(t, p.environ(p.as(p.role)), "doctor"), "--dupe-window 2m", "raise jetstream.limits.duplicate_window")

	edit := func() error {
		js := jetStream(t, broker.URL())
		stream, err := js.Stream(t.Context(), p.stream)
		if err != nil {
			t.Fatal(err)
		}
		config := stream.CachedInfo().Config
		config.Duplicates = 2 * time.Minute
		_, err = js.UpdateStream(t.Context(), config)
		return err
	}
	if edit() == nil {
		t.Fatal("the server takes a window above its limit")
	}
	broker.Stop()
	limit = 2 * time.Minute
	if err := broker.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := edit(); err != nil {
		t.Fatal(err)
	}
	p.diagnose(doctorCase{}, wellKnown)
}
