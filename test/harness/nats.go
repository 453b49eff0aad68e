package harness

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// NATSWithUsers is a NATS server of a test's own whose users can be changed while it runs.
type NATSWithUsers struct {
	Server  *sandbox.NATS
	Options *server.Options
}

// StartNATSWithUsers starts one that knows the users, and a world on it.
func StartNATSWithUsers(t *testing.T, users ...*server.User) (*NATSWithUsers, *World) {
	t.Helper()
	s := &NATSWithUsers{}
	var err error
	s.Server, err = sandbox.StartNATS(t.Context(), sandbox.NATSConfig{Configure: func(o *server.Options) {
		s.Options = o.Clone()
		o.Users = append([]*server.User{{Username: "owner", Password: "owner"}}, users...)
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Server.Close() })
	w := New(t, Config{
		ProductionTimeouts: true, NATSURL: "nats://owner:owner@" + s.Server.Addr(), NATSAddr: s.Server.Addr(), Stream: Window100ms,
	})
	return s, w
}

// StartCluster starts three NATS servers that keep streams together.
func StartCluster(t *testing.T) *sandbox.NATSCluster {
	t.Helper()
	cluster, err := sandbox.StartNATSCluster(t.Context(), sandbox.NATSConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cluster.Close() })
	AwaitCluster(t, cluster.URL())
	return cluster
}

// NodeOf returns a cluster's node by its name.
func NodeOf(t *testing.T, c *sandbox.NATSCluster, name string) *sandbox.NATSProcess {
	t.Helper()
	for _, n := range c.Nodes() {
		if n.Name() == name {
			return n
		}
	}
	t.Fatalf("no node %q", name)
	return nil
}

// AwaitCluster waits until a cluster can make a stream on all its servers.
func AwaitCluster(t *testing.T, urls string, options ...nats.Option) {
	t.Helper()
	nc, err := nats.Connect(urls, options...)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	probe := jetstream.StreamConfig{Name: sandbox.Name(t), Replicas: 3}
	sandbox.WaitFor(t, Limit, "the cluster makes a stream", func() (bool, error) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := js.CreateOrUpdateStream(ctx, probe)
		return err == nil, err
	})
	sandbox.WaitFor(t, Limit, "the cluster deletes the stream", func() (bool, error) {
		err := js.DeleteStream(t.Context(), probe.Name)
		return err == nil || errors.Is(err, jetstream.ErrStreamNotFound), err
	})
}

// RestorableNATS is a broker in a process of its own that can be set back to an earlier state of its store.
type RestorableNATS struct {
	t      *testing.T
	server *sandbox.NATSProcess
	store  string
	kept   string
	World  *World
}

// StartRestorableNATS starts such a broker, and a world on it.
func StartRestorableNATS(t *testing.T) *RestorableNATS {
	t.Helper()
	f := &RestorableNATS{t: t, store: t.TempDir(), kept: filepath.Join(t.TempDir(), "kept")}
	var err error
	if f.server, err = sandbox.StartNATSProcess(t.Context(), sandbox.NATSConfig{StoreDir: f.store}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.server.Close() })
	f.World = New(t, Config{
		ProductionTimeouts: true, NATSURL: f.server.URL(), NATSAddr: f.server.Addr(), Stream: Window100ms,
	})
	return f
}

// Keep copies the store, between two runs of the server.
func (f *RestorableNATS) Keep() {
	f.t.Helper()
	if err := f.server.Stop(f.t.Context()); err != nil {
		f.t.Fatal(err)
	}
	if err := os.CopyFS(f.kept, os.DirFS(f.store)); err != nil {
		f.t.Fatal(err)
	}
	f.start()
}

// Forget kills the server and has it begin again with the copy.
func (f *RestorableNATS) Forget() {
	f.t.Helper()
	if err := f.server.Kill(); err != nil {
		f.t.Fatal(err)
	}
	if err := os.RemoveAll(f.store); err != nil {
		f.t.Fatal(err)
	}
	if err := os.CopyFS(f.store, os.DirFS(f.kept)); err != nil {
		f.t.Fatal(err)
	}
	f.start()
}

func (f *RestorableNATS) start() {
	f.t.Helper()
	if err := f.server.Start(f.t.Context()); err != nil {
		f.t.Fatal(err)
	}
	f.World.Stream() // waits until the broker answers the test, too
}
