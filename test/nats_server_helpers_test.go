package test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// natsWithUsers is a NATS server of a test's own whose users can be changed while it runs.
type natsWithUsers struct {
	server  *sandbox.NATS
	options *server.Options
}

// startNATSWithUsers starts one that knows the users, and a world on it.
func startNATSWithUsers(t *testing.T, users ...*server.User) (*natsWithUsers, *harness.World) {
	t.Helper()
	s := &natsWithUsers{}
	var err error
	s.server, err = sandbox.StartNATS(t.Context(), sandbox.NATSConfig{Configure: func(o *server.Options) {
		s.options = o.Clone()
		o.Users = append([]*server.User{{Username: "owner", Password: "owner"}}, users...)
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.server.Close() })
	w := harness.New(t, harness.Config{
		ProductionTimeouts: true, NATSURL: "nats://owner:owner@" + s.server.Addr(), NATSAddr: s.server.Addr(), Stream: window100ms,
	})
	return s, w
}

// flagsOf make a relay of the world sign in.
func flagsOf(w *harness.World, password string) []string {
	return []string{
		sessionTimeout(2 * time.Second), "--ack-timeout=1s", "--nats-url=nats://" + w.NATSProxy.Addr(), "--nats-user=relay", "--nats-password=" + password,
	}
}

// ownNATS starts a NATS server in this process for one test, and a world on it.
func ownNATS(t *testing.T, cfg sandbox.NATSConfig, stream func(*jetstream.StreamConfig)) (*sandbox.NATS, *harness.World) {
	t.Helper()
	server, err := sandbox.StartNATS(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
	})
	return server, harness.New(t, harness.Config{
		ProductionTimeouts: true, NATSURL: server.URL(), NATSAddr: server.Addr(), Stream: stream,
	})
}

// startCluster starts three NATS servers that keep streams together.
func startCluster(t *testing.T) *sandbox.NATSCluster {
	t.Helper()
	cluster, err := sandbox.StartNATSCluster(t.Context(), sandbox.NATSConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cluster.Close() })
	awaitCluster(t, cluster.URL())
	return cluster
}

// nodeOf returns a cluster's node by its name.
func nodeOf(t *testing.T, c *sandbox.NATSCluster, name string) *sandbox.NATSProcess {
	t.Helper()
	for _, n := range c.Nodes() {
		if n.Name() == name {
			return n
		}
	}
	t.Fatalf("no node %q", name)
	return nil
}

// awaitCluster waits until a cluster can make a stream on all its servers.
func awaitCluster(t *testing.T, urls string, options ...nats.Option) {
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
	sandbox.WaitFor(t, harness.Limit, "the cluster makes a stream", func() (bool, error) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := js.CreateOrUpdateStream(ctx, probe)
		return err == nil, err
	})
	sandbox.WaitFor(t, harness.Limit, "the cluster deletes the stream", func() (bool, error) {
		err := js.DeleteStream(t.Context(), probe.Name)
		return err == nil || errors.Is(err, jetstream.ErrStreamNotFound), err
	})
}

// restorableNATS is a broker in a process of its own that can be set back to an earlier state of its store.
type restorableNATS struct {
	t      *testing.T
	server *sandbox.NATSProcess
	store  string
	kept   string
	w      *harness.World
}

func startRestorableNATS(t *testing.T) *restorableNATS {
	t.Helper()
	f := &restorableNATS{t: t, store: t.TempDir(), kept: filepath.Join(t.TempDir(), "kept")}
	var err error
	if f.server, err = sandbox.StartNATSProcess(t.Context(), sandbox.NATSConfig{StoreDir: f.store}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.server.Close() })
	f.w = harness.New(t, harness.Config{
		ProductionTimeouts: true, NATSURL: f.server.URL(), NATSAddr: f.server.Addr(), Stream: window100ms,
	})
	return f
}

// keep copies the store, between two runs of the server.
func (f *restorableNATS) keep() {
	f.t.Helper()
	if err := f.server.Stop(f.t.Context()); err != nil {
		f.t.Fatal(err)
	}
	if err := os.CopyFS(f.kept, os.DirFS(f.store)); err != nil {
		f.t.Fatal(err)
	}
	f.start()
}

// forget kills the server and has it begin again with the copy.
func (f *restorableNATS) forget() {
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

func (f *restorableNATS) start() {
	f.t.Helper()
	if err := f.server.Start(f.t.Context()); err != nil {
		f.t.Fatal(err)
	}
	f.w.Stream() // waits until the broker answers the test, too
}

// rewindAtRead makes the stream lose all messages, and issue their sequences again to another publisher, just before a
// command asks for the message at one sequence.
func (s *scene) rewindAtRead(sequence int) {
	before := s.Stream().CachedInfo()
	request := fmt.Appendf(nil, `{"seq":%d}`, sequence)
	rewind := sync.OnceFunc(func() {
		if err := refill(s.t.Context(), s.JS, before, s.Subject("other")); err != nil {
			s.t.Error(err)
		}
	})
	s.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if m.ToServer && bytes.Equal(m.Body, request) {
			rewind()
		}
		return sandbox.Forward
	})
}

// refill creates a stream again, with as many messages as it had, and other ids.
func refill(ctx context.Context, js jetstream.JetStream, before *jetstream.StreamInfo, subject string) error {
	if err := js.DeleteStream(ctx, before.Config.Name); err != nil {
		return err
	}
	if _, err := js.CreateStream(ctx, before.Config); err != nil {
		return err
	}
	for i := range before.State.LastSeq {
		if _, err := js.Publish(ctx, subject, nil, jetstream.WithMsgID(fmt.Sprint("other-", i))); err != nil {
			return err
		}
	}
	return nil
}

// remoteJetStream is a JetStream that relay and the consumer reach as a domain.
type remoteJetStream struct {
	domain string
	// start takes the configuration of the checklist's users, and returns the address at which they connect.
	start func(t *testing.T, users string) (addr string)
}
