package watcher

import (
	"crypto/tls"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/reference"
)

func TestUntrustedBrokerEndsTheStart(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t)
	certificate, _, err := sandbox.Certificate()
	s.check(err)
	opts := &server.Options{TLSConfig: &tls.Config{Certificates: []tls.Certificate{certificate}}}
	s.nats.URL = sandbox.NATSServer(t, opts).ClientURL()
	s.restart()
	if err := s.watcher.step(s.context()); !untrusted(err) {
		t.Errorf("a start without the authority's certificate: %v", err)
	}
}

func TestUserOfTheManual(t *testing.T) {
	t.Parallel()
	_, fromWatcher, _ := strings.Cut(reference.Checklist(t, nil), `permit "watcher"`)
	permissions := reference.HereDocuments(fromWatcher)[0]
	opts := &server.Options{JetStream: true}
	err := opts.ProcessConfigString(`authorization { users: [{user: admin, password: a}, {user: watcher, password: right, ` + permissions + `}] }`)
	if err != nil {
		t.Fatal(err)
	}
	address := sandbox.NATSServer(t, opts).Addr().String()
	s := newSceneOn(t, sandbox.Database(t), "nats://admin:a@"+address, "OUTBOX")
	proxy := s.proxy(address)
	s.nats = stream.ConnConfig{URL: proxy.Addr(), User: "watcher", PasswordFile: filepath.Join(t.TempDir(), "password")}
	setPassword := func(password string) { s.check(os.WriteFile(s.nats.PasswordFile, []byte(password), 0o600)) }
	s.restart()

	setPassword("wrong")
	s.check(proxy.Refuse(t.Context(), true))
	s.expectBlind("cannot connect to NATS")
	s.expect(gauges{"dead_letters": 0})
	s.check(proxy.Refuse(t.Context(), false))
	if err := s.watcher.step(s.context()); !errors.Is(err, nats.ErrAuthorization) {
		t.Fatalf("a start with a wrong password: %v", err)
	}

	setPassword("right")
	s.lose(s.handle(600)[590:])
	s.expectLost(10)
	if err := s.watcher.broker.conn.LastError(); err != nil {
		t.Errorf("the server has refused something: %v", err)
	}
	setPassword("wrong")
	s.expectLost(10) // so it has kept its connection
	proxy.Cut()
	sandbox.WaitFor(t, sandbox.Patience, "the connection ends", func() (bool, error) { return s.watcher.broker.conn.IsClosed(), nil })
	s.expectBlind("Authorization Violation")
	setPassword("right")
	s.expectLost(10)
}

func TestRefusedConsumerIsLogged(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		denied       string
		maxConsumers int
		reason       string
	}{
		"by the stream's limit":  {denied: "nothing", maxConsumers: 1, reason: "maximum consumers limit reached"},
		"its creation":           {denied: "$JS.API.CONSUMER.CREATE.>", reason: "Permissions Violation.*CONSUMER.CREATE"},
		"a request for messages": {denied: "$JS.API.CONSUMER.MSG.NEXT.>", reason: "Permissions Violation.*CONSUMER.MSG.NEXT"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			permissions := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{test.denied}}}
			address := sandbox.NATSServer(t, &server.Options{JetStream: true, Users: []*server.User{
				{Username: "admin", Password: "a"}, {Username: "watcher", Password: "w", Permissions: permissions},
			}}).Addr().String()
			s := newSceneOn(t, sandbox.Database(t), "nats://admin:a@"+address, "OUTBOX")
			_, err := s.js.UpdateStream(t.Context(), jetstream.StreamConfig{
				Name: "OUTBOX", Subjects: []string{"OUTBOX.>"}, MaxConsumers: test.maxConsumers,
			})
			s.check(err)
			s.nats.URL = "nats://watcher:w@" + address
			s.restart()
			s.lose(s.handle(30)[29:])
			s.expectLost(1)
			s.expectLog(`temporary consumer.*code=sweep_stalled reason=.*` + test.reason)
		})
	}
}
