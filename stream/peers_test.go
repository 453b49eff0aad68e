package stream

import (
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/relay/relay/internal/sandbox"
)

func TestDialUsesAnnouncedServers(t *testing.T) {
	t.Parallel()
	start := func(cluster string, port int, join *sandbox.NATS) *sandbox.NATS {
		n, err := sandbox.StartNATS(t.Context(), sandbox.NATSConfig{
			NoJetStream: true, Port: port, Username: "u", Password: "p", Configure: func(o *server.Options) {
				o.Cluster = server.ClusterOpts{Name: cluster, Host: o.Host, Port: server.RANDOM_PORT}
				if join != nil {
					o.Routes = server.RoutesFromStr(fmt.Sprint("nats://", join.Server().ClusterAddr()))
				}
			},
		})
		must(t, err)
		t.Cleanup(func() { n.Close() })
		return n
	}
	last := start("one", 0, nil)
	cfg, err := ConnConfig{URL: last.URL()}.Resolve()
	must(t, err)
	dial(t, cfg)
	for range 2 { // each server is replaced by one that joins after the connection was made
		next := start("one", 0, last)
		sandbox.WaitFor(t, 30*time.Second, "the announcement", func() (bool, error) { return knows(cfg, next), nil })
		last.Stop()
		if last = next; dial(t, cfg).ConnectedAddr() != next.Addr() {
			t.Fatal("connected to another server")
		}
	}
	port := last.Server().Addr().(*net.TCPAddr).Port
	last.Stop()
	start("other", port, nil)
	if nc, err := Dial(sandbox.Patient(t), cfg); err == nil {
		nc.Close()
		t.Error("connected to another cluster at a remembered address")
	}
}

func knows(cfg ConnConfig, n *sandbox.NATS) bool {
	return slices.ContainsFunc(cfg.peers.all(), func(p peer) bool { return p.address == n.Addr() })
}

func TestPeerURL(t *testing.T) {
	t.Parallel()
	const configured = "nats://a:b@n1, token@192.0.2.1:4222, wss://web:443/path"
	for p, want := range map[peer]string{
		{seed: "n1:4222", address: "n2:4333"}:                         "nats://a:b@n2:4333",
		{seed: "n1:4222", address: "192.0.2.2:4222", encrypted: true}: "tls://a:b@n1",
		{seed: "192.0.2.1:4222", address: "[2001:db8::2]:4222"}:       "nats://token@[2001:db8::2]:4222",
		{seed: "web:443", address: "web2:443", encrypted: true}:       "wss://web2:443/path",
		{seed: "n10:4222", address: "n2:4222"}:                        "",
	} {
		if got := p.url(configured); got != want {
			t.Errorf("%+v: %q, want %q", p, got, want)
		}
	}
}
