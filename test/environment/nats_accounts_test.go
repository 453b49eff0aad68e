package environment

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

const importedJetStream = `jetstream {}
accounts {
  owner {
    users: [{user: owner, password: p}]
    jetstream {max_bytes_required: true}
    exports: [{service: "$JS.API.>", response_type: stream}, {service: "*.a", response_type: stream}]
  }
  tenant {
    users: [{user: tenant, password: p}]
    limits {max_payload: 4096}
    imports: [
      {service: {account: owner, subject: "$JS.API.>"}, to: "JS.shared.API.>"}
      {service: {account: owner, subject: "*.a"}}
    ]
  }
}`

func TestImportedJetStreamWithLimits(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	file := filepath.Join(t.TempDir(), "nats.conf")
	if err := os.WriteFile(file, []byte(importedJetStream), 0o600); err != nil {
		t.Fatal(err)
	}
	opts, err := server.ProcessConfigFile(file)
	if err != nil {
		t.Fatal(err)
	}
	addr := sandbox.NATSServer(t, opts).Addr().String()
	s := fixture.NewScene(t, harness.Config{
		NATSURL: "nats://owner:p@" + addr, NATSAddr: addr, NoSlot: true, DDL: []string{},
		Stream: func(c *jetstream.StreamConfig) { c.MaxBytes = 1 << 20 },
		Flags:  []string{"--nats-url=nats://tenant:p@" + addr, "--js-api-prefix=JS.shared.API"},
	})
	s.Must(s.JS.DeleteStream(t.Context(), s.StreamName))
	harness.Says(t, "doctor", harness.Answer(s.World, "doctor"), "--max-bytes")
	harness.Says(t, "setup", harness.Answer(s.World, "setup"), "--max-bytes")
	s.MustDo("setup", "--max-bytes=2MiB")
	if got := s.Stream().CachedInfo().Config.MaxBytes; got != 2<<20 {
		t.Errorf("max_bytes is %d", got)
	}
	harness.Says(t, "doctor", s.MustDo("doctor", "--json"), "max_payload is 4.0 KiB")
	if _, err := s.Conn.Exec(t.Context(), `INSERT INTO outbox (topic, payload) VALUES ('a', to_jsonb(repeat('x', 5000)))`); err == nil {
		t.Fatal("the table accepts a payload over the account's limit")
	}
	s.Deliver(30)
	s.ExpectIDs(fixture.EventIDs(1, 30))
	s.MustDo("verify")
	harness.Says(t, "tail", s.MustDo("tail", "--since=1", "--no-follow", "--json"), fixture.EventID(30))
}

func TestSetupAgreesWithDoctor(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{NoSlot: true, Stream: func(c *jetstream.StreamConfig) {
		c.Retention, c.Discard, c.MaxMsgsPerSubject, c.AllowMsgTTL, c.NoAck = jetstream.InterestPolicy, jetstream.DiscardNew, 5, true, true
	}})
	if code, _, stderr := s.Do("setup"); code != 1 || !strings.Contains(stderr, "no_ack") {
		t.Errorf("setup: exit %d: %s", code, stderr)
	}
	harness.Reconfigure(t, s.World, func(c *jetstream.StreamConfig) { c.NoAck = false })
	for _, command := range []string{"setup", "doctor"} {
		harness.Says(t, command, s.MustDo(command, "--json"), "stream_retention", "stream_subject_limit", "stream_msg_ttl", "stream_duplicate_window")
	}
	harness.Says(t, "setup", s.MustDo("setup", "--max-bytes=1GiB"), "max bytes: is -1", "--max-msgs-per-subject")
}

func TestUnavailableConsumer(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	cluster := harness.StartCluster(t)
	first := cluster.Nodes()[0]
	s := fixture.NewScene(t, harness.Config{NATSURL: cluster.URL(), NATSAddr: first.Addr(), Stream: func(c *jetstream.StreamConfig) { c.Replicas = 3 }})
	s.Deliver(1)
	var consumer jetstream.Consumer
	sandbox.WaitFor(t, harness.Limit, "the cluster creates a consumer", func() (done bool, err error) {
		consumer, err = s.Stream().CreateOrUpdateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "lonely", Replicas: 1})
		return err == nil, err
	})
	node := harness.NodeOf(t, cluster, consumer.CachedInfo().Cluster.Leader)
	s.Must(node.Stop(t.Context()))
	for text, command := range map[string][]string{
		`"check":"consumerlonely","status":"behind"`: {"status", "--json", "--max-consumer-still=1h"},
		"lonely:unavailable":                         {"trace", fixture.EventID(1)},
	} {
		sandbox.WaitFor(t, 2*harness.Limit, text, func() (bool, error) { // the cluster may have to elect leaders first
			got := harness.Answer(s.World, command...)
			return strings.Contains(strings.Join(strings.Fields(got), ""), text), errors.New(got)
		})
	}
}
