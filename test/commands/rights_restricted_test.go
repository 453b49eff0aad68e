package commands

import (
	"bytes"
	"context"
	"crypto/tls"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
)

// restricted is a database and a broker in which users have the rights of a row, and each but one lacks one of them.
type restricted struct {
	*testing.T
	commands []string
	users    []restrictedUser
	name     string // of slot and publication
	database string
	db       *pgx.Conn // of the superuser
	broker   *sandbox.NATS
	ca       string // file
	admin    restrictedUser
	consumer jetstream.Consumer // of inbox.Run
}

type restrictedUser struct {
	lacks string // "" for the first one
	role  *url.Userinfo
}

func newRestricted(t *testing.T, commands, grants, subjects []string) *restricted {
	t.Helper()
	w := &restricted{T: t, commands: commands, name: sandbox.Name(t), admin: restrictedUser{role: url.UserPassword("admin", "x")}}
	accounts := []*server.User{{Username: "admin", Password: "x"}}
	type line struct{ role, grant string }
	var lines []line
	for _, lacks := range append(append([]string{""}, grants...), subjects...) {
		attributes := "REPLICATION"
		if lacks == attributes || !slices.Contains(grants, attributes) {
			attributes = ""
		}
		u := restrictedUser{lacks, newRole(t, sandbox.PG(t), attributes)}
		w.users = append(w.users, u)
		for _, grant := range grants {
			if grant != lacks && grant != "REPLICATION" {
				lines = append(lines, line{u.role.Username(), grant})
			}
		}
		password, _ := u.role.Password()
		allowed := slices.DeleteFunc(slices.Clone(subjects), func(s string) bool { return s == lacks })
		if len(allowed) == 0 {
			allowed = []string{"nothing"} // an empty list would allow all
		}
		accounts = append(accounts, &server.User{Username: u.role.Username(), Password: password, Permissions: &server.Permissions{
			Publish: &server.SubjectPermission{Allow: allowed}, Subscribe: &server.SubjectPermission{Allow: []string{"_INBOX_relay.>"}},
		}})
	}
	w.database = sandbox.Database(t)
	w.db = superuser(t, w.database)
	if _, err := w.db.Exec(t.Context(), `REVOKE CREATE ON SCHEMA public FROM PUBLIC`); err != nil { // PostgreSQL 14 grants it
		t.Fatal(err)
	}
	cert, authority, err := sandbox.Certificate()
	if err != nil {
		t.Fatal(err)
	}
	w.ca = filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(w.ca, authority, 0o600); err != nil {
		t.Fatal(err)
	}
	w.broker, err = sandbox.StartNATS(t.Context(), sandbox.NATSConfig{Configure: func(o *server.Options) {
		o.Users, o.TLS, o.TLSHandshakeFirst, o.TLSTimeout = accounts, true, true, 10
		o.TLSConfig = &tls.Config{Certificates: []tls.Certificate{cert}, MinVersion: tls.VersionTLS12}
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = w.broker.Close() })
	afterwards(t, w.database, `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '`+w.name+`'`)
	w.prepare()
	for _, l := range lines {
		w.sql(`GRANT ` + l.grant + ` TO ` + l.role)
	}
	return w
}

// prepare makes what must be there before the row's commands, as those who may.
func (w *restricted) prepare() {
	w.Helper()
	steps := map[string][]string{
		"relay run": {"outbox create", "slot create", "stream create"}, "relay tail": {"outbox create", "slot create", "stream create"},
		"relay trace":       {"outbox create", "slot create", "stream create"},
		"relay slot create": {"outbox create"}, "relay outbox prune": {"outbox create", "slot create", "stream create"}, "inbox.Run": {"stream create"},
		"relay verify": {"outbox create", "stream create", "slot create", "slot drop"},
	}
	for _, args := range steps[w.commands[0]] {
		if got := w.relay(args); got.code != exitOK {
			w.Fatalf("relay %s: %+v", args, got)
		}
	}
	switch w.commands[0] {
	case "relay outbox prune":
		w.sql(`INSERT INTO outbox (id, topic, payload) VALUES (gen_random_uuid(), 'x', '{}')`)
		w.start("relay run", w.admin) // nothing is deleted before it is delivered
	case "relay slot create":
		w.sql(`CREATE PUBLICATION ` + w.name + ` FOR TABLE outbox WITH (publish = 'insert', publish_via_partition_root = true)`)
	case "relay verify": // something is missing, and the slot is gone
		w.sql(`INSERT INTO outbox (id, topic, payload) VALUES (gen_random_uuid(), 'x', '{}')`)
	case "inbox.Run", "relay tail", "relay trace":
		js, err := jetstream.New(w.connect(w.admin, &restrictedLog{}))
		if err != nil {
			w.Fatal(err)
		}
		if _, err := js.Publish(w.Context(), "outbox.x", nil, jetstream.WithMsgID("e")); err != nil {
			w.Fatal(err)
		}
		if w.consumer, err = js.CreateConsumer(w.Context(), "OUTBOX", inbox.ConsumerConfig("shipping")); err != nil {
			w.Fatal(err)
		}
		w.sql(inbox.DDL())
	}
}

// relay runs a command as those who may do everything.
func (w *restricted) relay(args string) result {
	return relay(w.T, w.environ(w.admin), args)
}

func (w *restricted) sql(text string) {
	w.Helper()
	if _, err := w.db.Exec(w.Context(), text); err != nil {
		w.Fatalf("%s: %v", text, err)
	}
}

func (w *restricted) environ(u restrictedUser) []string {
	password, _ := u.role.Password()
	database, err := url.Parse(w.database)
	if err != nil {
		w.Fatal(err)
	}
	if u != w.admin {
		database.User = u.role
	}
	return []string{
		"DATABASE_URL=" + database.String(), "RELAY_SLOT=" + w.name, "RELAY_PUBLICATION=" + w.name,
		"NATS_URL=" + w.broker.URL(), "NATS_USER=" + u.role.Username(), "NATS_PASSWORD=" + password, "NATS_CA=" + w.ca,
		"RELAY_NATS_TLS_FIRST=true", "RELAY_NATS_INBOX_PREFIX=_INBOX_relay", "RELAY_RELAY=",
	}
}

// connect connects a service of the user's own; what the server refuses goes into the log, as nats.go writes it to
// stderr.
func (w *restricted) connect(u restrictedUser, log *restrictedLog) *nats.Conn {
	w.Helper()
	password, _ := u.role.Password()
	nc, err := nats.Connect(w.broker.URL(), nats.UserInfo(u.role.Username(), password), nats.RootCAs(w.ca), nats.TLSHandshakeFirst(),
		nats.Timeout(sandbox.Patience), nats.CustomInboxPrefix("_INBOX_relay"),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { log.say(err) }))
	if err != nil {
		w.Fatal(err)
	}
	w.Cleanup(nc.Close)
	return nc
}

// start runs a command as a user, until it ends or stop is called.
func (w *restricted) start(command string, u restrictedUser) (log *restrictedLog, ended <-chan struct{}, stop func() int) {
	w.Helper()
	log = &restrictedLog{}
	ctx, cancel := context.WithCancel(sandbox.Patient(w))
	done, code := make(chan struct{}), 0
	go func() {
		defer close(done)
		if command == "inbox.Run" {
			code = w.consume(ctx, u, log)
			return
		}
		args := strings.Fields(command)
		switch command {
		case "relay run":
			args = append(args, "--listen", "", "--drain-timeout", "100ms")
		case "relay status":
			if u.lacks == "" { // only then does a relay run
				args = append(args, catchUp)
			}
		case "relay tail":
			args = append(args, "--no-follow")
		case "relay trace":
			args = append(args, "e")
		case "relay outbox prune":
			args = append(args, "--older-than", "1h")
		}
		code = app.Run(ctx, args, log, log, w.environ(u))
	}()
	stop = sync.OnceValue(func() int {
		cancel()
		<-done
		return code
	})
	w.Cleanup(func() { stop() })
	return log, done, stop
}

func (w *restricted) consume(ctx context.Context, u restrictedUser, log *restrictedLog) int {
	pool, err := pgxpool.New(ctx, strings.TrimPrefix(w.environ(u)[0], "DATABASE_URL="))
	if err != nil {
		log.say(err)
		return exitFailed
	}
	defer pool.Close()
	js, err := jetstream.New(w.connect(u, log))
	if err == nil {
		var consumer jetstream.Consumer
		if consumer, err = js.Consumer(ctx, "OUTBOX", "shipping"); err == nil {
			err = inbox.Run(ctx, inbox.Config{
				Consumer: consumer, DB: pool, Name: "shipping", Log: slog.New(slog.NewTextHandler(log, nil)),
				Handle: func(context.Context, pgx.Tx, inbox.Message) error { return nil },
			})
		}
	}
	if err != nil {
		log.say(err)
		return exitFailed
	}
	return exitOK
}

// restrictedLog is what a command has said so far. It is safe for concurrent use.
type restrictedLog struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *restrictedLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(p)
}

func (l *restrictedLog) say(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.buf.WriteString(err.Error() + "\n")
}

func (l *restrictedLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}
