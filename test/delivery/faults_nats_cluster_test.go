package delivery

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// streamLeader returns the name of the server that leads the world's stream, "" if none does.
func streamLeader(t *testing.T, w *harness.World) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	s, err := w.JS.Stream(ctx, w.StreamName)
	if err != nil || s.CachedInfo().Cluster == nil {
		return ""
	}
	return s.CachedInfo().Cluster.Leader
}

// stepDown has the leader of the world's stream give that up.
func stepDown(t *testing.T, w *harness.World) {
	t.Helper()
	_, err := w.NC.Request("$JS.API.STREAM.LEADER.STEPDOWN."+w.StreamName, nil, 500*time.Millisecond)
	if err != nil {
		t.Logf("step down: %v", err) // there is no leader at this moment
	}
}

// A stream on three servers loses its leader again and again, also because the leader is killed. No event is lost,
// doubled or reordered.
func TestStreamLeaderChanges(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	cluster := harness.StartCluster(t)
	w := harness.New(t, harness.Config{
		ProductionTimeouts: true, NATSURL: cluster.URL(), NATSAddr: cluster.Nodes()[0].Addr(),
		Stream: func(c *jetstream.StreamConfig) {
			harness.Window100ms(c)
			c.Replicas = 3
		},
	})
	watch := w.Watch()
	defer watch.StopWith(nil) // of a test that fails early
	halt := pace(t, w, 1)
	relay := w.Start("--ack-timeout=1s")
	harness.Leads(t, relay)
	w.WaitCount(50)
	for range sandbox.Scale(1, 2) {
		for range 3 {
			sandbox.AnyMoment(t, 400*time.Millisecond, 600*time.Millisecond)
			stepDown(t, w)
		}
		leader := ""
		sandbox.WaitFor(t, harness.Limit, "the stream has a leader", func() (bool, error) {
			leader = streamLeader(t, w)
			return leader != "", nil
		})
		node := harness.NodeOf(t, cluster, leader)
		if err := node.Process().Kill(); err != nil {
			t.Fatal(err)
		}
		sandbox.AnyMoment(t, time.Second, 1500*time.Millisecond)
		if err := node.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	last := halt()
	w.WaitCount(last)
	w.WaitConfirmed()
	messages := w.MessagesByGet(last)
	fixture.ExpectMessages(t, fixture.EventIDs(1, last), messages)
	if n := w.Count(); n != last {
		t.Errorf("%d messages, %d events", n, last)
	}
	if !relay.Running() {
		t.Error("the relay has ended")
	}
	all := pauses(t, relay)
	if len(all) == 0 {
		t.Error("no change of the leader was noticed")
	}
	expectPaced(t, all)
	if strings.Contains(relay.Log(), "level=ERROR") {
		t.Error("the relay reports an error")
	}
	harness.Stopped(t, relay)
	watch.StopWith(messages)
	oneHolder(t, watch)
}
