package delivery

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A replica that is away counts at once, for the alert. status warns only after minutes, so not during a restart.
func TestStreamReplicaBehind(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	cluster := harness.StartCluster(t)
	first := cluster.Nodes()[0]
	w := harness.New(t, harness.Config{NATSURL: first.URL(), NATSAddr: first.Addr(), Stream: func(c *jetstream.StreamConfig) { c.Replicas = 3 }})
	relay := w.Start("--listen=127.0.0.1:0")
	harness.AwaitMetric(t, relay, "relay_stream_replicas_behind 0")
	follower := cluster.Nodes()[1]
	if follower.Name() == w.Stream().CachedInfo().Cluster.Leader {
		follower = cluster.Nodes()[2]
	}
	if err := follower.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	sandbox.WaitFor(t, harness.Limit, "status counts the replica", func() (bool, error) {
		code, out, _ := w.Do("status")
		return code == 0 && strings.Contains(out, "(1 behind)"), nil
	})
	if out := harness.Answer(w, "status", "--json"); strings.Contains(out, "stream_replica_behind") {
		t.Errorf("status warns at once:\n%s", out)
	}
	harness.AwaitMetric(t, relay, "relay_stream_replicas_behind 1")
	if err := follower.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	harness.AwaitMetric(t, relay, "relay_stream_replicas_behind 0")
}

// A server whose disk is full shuts JetStream down in this way.
func TestAdviceWithoutJetStreamNamesTheRestart(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	broker, err := sandbox.StartNATS(t.Context(), sandbox.NATSConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = broker.Close() })
	s := fixture.NewScene(t, harness.Config{NATSURL: broker.URL(), NATSAddr: broker.Addr()})
	s.Deliver(1)
	s.Must(broker.Server().ShutdownJetStream())
	s.Write(1)
	for _, command := range []string{"status", "doctor"} {
		harness.Says(t, command, harness.Answer(s.World, command, "--json"), "free space and restart that server")
	}
	broker.Stop()
	s.Must(broker.Start(t.Context()))
	s.ExpectIDs(fixture.EventIDs(1, 2))
}
