package incidents

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// In a power failure of all three servers, the stream loses its unsynced end, while the consumer keeps its position.
// The consumer then skips the new events that get those sequences.
func TestThreeReplicasGoBack(t *testing.T) {
	incident(t)
	cluster, err := sandbox.StartNATSCluster(t.Context(), sandbox.NATSConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cluster.Close() })
	node := cluster.Nodes()[0]
	replicated := func(c *jetstream.StreamConfig) { c.Replicas = 3 }
	s := openShop(t, harness.Config{NATSURL: node.URL(), NATSAddr: node.Addr(), Stream: replicated}, sandbox.Database(t))
	synced := t.TempDir()
	s.whileStopped(cluster, func(folder string) {
		s.must(os.CopyFS(filepath.Join(synced, folder), os.DirFS(folder)))
	})
	s.order(30)
	s.expectHealth()

	s.whileStopped(cluster, func(folder string) {
		s.must(os.RemoveAll(folder))
		s.must(os.CopyFS(folder, os.DirFS(filepath.Join(synced, folder))))
	})
	s.publish("order", 30)
	s.MustDo("repair", "--yes")
	s.expectLoss(30)
	s.cure()
}

// whileStopped stops all but the watcher, and visits each server's folders with the stream's messages and Raft log.
func (s *shop) whileStopped(cluster *sandbox.NATSCluster, visit func(folder string)) {
	s.relay.Stop()
	s.stopService()
	for _, node := range cluster.Nodes() {
		s.must(node.Stop(s.t.Context()))
	}
	for _, node := range cluster.Nodes() {
		for _, pattern := range []string{"$G/streams/*/msgs", "$SYS/_js_/S-*"} {
			folders, err := filepath.Glob(filepath.Join(node.StoreDir(), "jetstream", pattern))
			if len(folders) != 1 {
				s.t.Fatalf("%s matches %q: %v", pattern, folders, err)
			}
			visit(folders[0])
		}
		s.must(node.Start(s.t.Context()))
	}
	sandbox.WaitFor(s.t, sandbox.Patience, "the stream and the consumer have leaders", s.hasLeaders)
	s.startRelay()
	s.startService(s.inboxURL)
}

func (s *shop) hasLeaders() (bool, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Second) // a request during an election gets no answer
	defer cancel()
	stream, err := s.JS.Stream(ctx, s.StreamName)
	if err != nil {
		return false, err
	}
	consumer, err := stream.Consumer(ctx, "shipping")
	if err != nil {
		return false, err
	}
	leads := func(c *jetstream.ClusterInfo) bool { return c != nil && c.Leader != "" }
	return leads(stream.CachedInfo().Cluster) && leads(consumer.CachedInfo().Cluster), nil
}
