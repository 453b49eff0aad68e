package publisher

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// domains is a hub and a leaf with a JetStream domain each, and in both a stream of the same name and subjects. The
// driver is connected to the leaf, and publishes to the hub's stream.
type domains struct {
	*driver
	uplink *sandbox.Proxy
	log    strings.Builder
}

func eachDomains(t *testing.T, play func(*testing.T, *domains)) {
	t.Parallel()
	for name, batched := range map[string]bool{"single": false, "batched": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			play(t, newDomains(t, batched))
		})
	}
}

func newDomains(t *testing.T, batched bool) *domains {
	t.Helper()
	hub := &server.Options{JetStream: true, JetStreamDomain: "hub", LeafNode: server.LeafNodeOpts{Host: "127.0.0.1", Port: server.RANDOM_PORT}}
	sandbox.NATSServer(t, hub)
	uplink, err := sandbox.StartProxy(t.Context(), fmt.Sprint("127.0.0.1:", hub.LeafNode.Port))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = uplink.Close() })
	leaf := sandbox.NATSServer(t, &server.Options{JetStream: true, JetStreamDomain: "edge", LeafNode: server.LeafNodeOpts{
		Remotes: []*server.RemoteLeafOpts{{URLs: []*url.URL{{Scheme: "nats", Host: uplink.Addr()}}}},
	}})
	nc := dial(t, stream.ConnConfig{URL: leaf.ClientURL()})
	create := func(domain string) (js jetstream.JetStream, s jetstream.Stream) {
		if js, err = jetstream.NewWithDomain(nc, domain); err != nil {
			t.Fatal(err)
		}
		sandbox.WaitFor(t, 20*time.Second, "the leaf reaches domain "+domain, func() (bool, error) {
			s, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, AllowBatchPublish: batched})
			return err == nil, err
		})
		return js, s
	}
	d := &domains{driver: &driver{t: t}, uplink: uplink}
	create("edge")
	d.js, d.stream = create("hub")
	d.start(leaf.ClientURL())
	d.p.cfg.Conn.JSDomain, d.p.log = "hub", slog.New(slog.NewTextHandler(&d.log, nil))
	return d
}

// While the hub is unreachable, the edge's stream acks each event at the predicted sequence.
func TestAckOfAnotherDomain(t *testing.T) {
	eachDomains(t, func(t *testing.T, d *domains) {
		events, ids := series(1, 20)
		d.begin(0)
		d.uplink.Freeze()
		d.read(events...)
		if err := d.p.Publish(time.Now()); err != nil {
			t.Fatal(err)
		}
		sandbox.WaitFor(t, 20*time.Second, "the edge's ack arrives", func() (bool, error) {
			err := d.p.Collect(time.Now())
			return d.p.Stored() > 0 || strings.Contains(d.log.String(), `domain \"edge\"`), err
		})
		if n := d.p.Stored(); n > 0 {
			t.Fatalf("%d events count as stored, and the hub has none", n)
		}
		d.uplink.Thaw()
		d.mustRun()
		d.expect(ids)
	})
}

func TestStoreIgnoresAnotherDomain(t *testing.T) {
	eachDomains(t, func(t *testing.T, d *domains) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		defer d.uplink.Thaw()
		d.p.cfg.AckTimeout = time.Second
		err := d.p.Store(ctx, Supply{
			Origin: testOrigin, Before: 8,
			Next: func(_ context.Context, ev *outbox.Event) (bool, error) {
				d.uplink.Freeze() // the epoch has begun
				*ev = event("a", 0)
				return d.p.Read() == 0, nil
			},
			Passed: func(p *outbox.PoisonError) { t.Error(p) },
			Paused: func(string) { cancel() },
		})
		if !errors.Is(err, context.Canceled) || d.p.Counts().Published > 0 {
			t.Errorf("Store returns %v with %+v, and the hub has nothing", err, d.p.Counts())
		}
	})
}

// Without --js-domain the stream is that of the server's own domain, whose name is in its acks.
func TestDomainComesFromTheServer(t *testing.T) {
	eachDomains(t, func(_ *testing.T, d *domains) {
		d.p.cfg.Conn.JSDomain = ""
		d.uplink.Freeze()
		defer d.uplink.Thaw()
		d.warm()
		d.expectCounts(Counts{Published: warmUp})
	})
}
