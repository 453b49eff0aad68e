package publisher

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// acrossLeaf is a driver that is connected to a leaf node without JetStream. It looks at the stream on the hub.
type acrossLeaf struct {
	*driver
	leaf   *server.Server
	uplink *sandbox.Proxy
}

// newAcrossLeaf starts a hub of one or more servers, with a replica of the stream on each.
func newAcrossLeaf(t *testing.T, servers int, change func(*jetstream.StreamConfig), onLeaf ...func(*server.Options)) *acrossLeaf {
	t.Helper()
	var hub *server.Options
	var first *server.Server
	for i := range servers {
		opts := &server.Options{JetStream: true, JetStreamDomain: "hub", ServerName: fmt.Sprint("hub", i), LeafNode: server.LeafNodeOpts{Host: "127.0.0.1", Port: server.RANDOM_PORT}}
		if servers > 1 {
			opts.Cluster = server.ClusterOpts{Name: "hub", Host: "127.0.0.1", Port: server.RANDOM_PORT}
			opts.Routes = server.RoutesFromStr("nats://" + unanswered(t)) // JetStream wants a route, and the others bring theirs
		}
		if i > 0 {
			opts.Routes = server.RoutesFromStr(fmt.Sprint("nats://127.0.0.1:", hub.Cluster.Port))
		}
		if srv := sandbox.NATSServer(t, opts); i == 0 {
			hub, first = opts, srv
		}
	}
	uplink, err := sandbox.StartProxy(t.Context(), fmt.Sprint("127.0.0.1:", hub.LeafNode.Port))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = uplink.Close() })
	d := &acrossLeaf{driver: &driver{t: t}, uplink: uplink}
	leaf := &server.Options{LeafNode: server.LeafNodeOpts{
		Remotes: []*server.RemoteLeafOpts{{URLs: []*url.URL{{Scheme: "nats", Host: uplink.Addr()}}}},
	}}
	for _, change := range onLeaf {
		change(leaf)
	}
	d.leaf = sandbox.NATSServer(t, leaf)
	cfg := jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, Replicas: servers, AllowBatchPublish: true}
	change(&cfg)
	if d.js, err = jetstream.New(dial(t, stream.ConnConfig{URL: first.ClientURL()}), jetstream.WithDefaultTimeout(requestLimit)); err != nil {
		t.Fatal(err)
	}
	d.start(d.leaf.ClientURL())
	d.p.cfg.Conn.JSDomain = "hub"
	sandbox.WaitFor(t, 20*time.Second, "the leaf reaches the stream", func() (bool, error) {
		// A cluster drops the request while it elects its meta leader, so an attempt does not wait long.
		attempt, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if d.stream, err = d.js.CreateStream(attempt, cfg); err == nil {
			_, _, err = d.p.Probe(t.Context())
		}
		return err == nil, err
	})
	return d
}

// unanswered returns an address of this test that refuses connections.
func unanswered(t *testing.T) string {
	t.Helper()
	proxy, err := sandbox.StartProxy(t.Context(), "")
	if err == nil {
		t.Cleanup(func() { _ = proxy.Close() })
		err = proxy.Refuse(t.Context(), true)
	}
	if err != nil {
		t.Fatal(err)
	}
	return proxy.Addr()
}

// link identifies the leaf node's connection.
func (d *acrossLeaf) link() uint64 {
	d.t.Helper()
	all, err := d.leaf.Leafz(nil)
	if err != nil || len(all.Leafs) != 1 {
		d.t.Fatalf("the leaf node has lost its connection: %v", err)
	}
	return all.Leafs[0].ID
}

// The answer to a request for the largest legal event would exceed max_payload.
func TestLargeEventsAcrossALeaf(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		servers int
		delay   time.Duration
	}{"near": {1, 0}, "far": {1, 5 * time.Millisecond}, "three replicas": {3, 0}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newAcrossLeaf(t, c.servers, func(*jetstream.StreamConfig) {})
			d.uplink.Delay(c.delay)
			link, before := d.link(), d.warm()
			d.p.scope.contended = contendedFor // every message is read back
			events, ids := series(warmUp+1, warmUp+20)
			for _, i := range []int{1, 8, 9, 19} {
				for events[i].Payload = bytes.Repeat([]byte{'x'}, 1<<20); d.p.Judge(&events[i]) != nil; {
					events[i].Payload = events[i].Payload[1:]
				}
			}
			events[4].AggregateID, events[4].Payload = strings.Repeat("a", 20_000), bytes.Repeat([]byte{'x'}, 775_000)
			d.read(events...)
			d.mustRun()

			again := events[19]
			again.Position.Index++
			d.begin(events[15].Position.CommitLSN) // reads the tail, and compares the event that was inserted again
			d.read(slices.Concat(events[15:], []outbox.Event{again})...)
			d.mustRun()
			d.expect(append(before, ids...))
			d.expectCounts(Counts{Published: warmUp + 20, Skipped: 5, Duplicates: 1})
			if d.link() != link || len(d.ends) > 0 {
				t.Errorf("the leaf node's connection was closed, or publishing paused: %v", d.ends)
			}
		})
	}
}

// A request, which needs no consumer, is the record of what a read must return.
func TestReadsAcrossALeafAreThoseOfRequests(t *testing.T) {
	t.Parallel()
	d := newAcrossLeaf(t, 1, func(s *jetstream.StreamConfig) { s.Subjects = append(s.Subjects, "app") })
	d.warm()
	if _, err := d.js.Publish(t.Context(), "app", nil); err != nil {
		t.Fatal(err)
	}
	d.foreign("")
	for _, sequence := range []uint64{1, 7, warmUp + 2} {
		d.delete(sequence)
	}
	s, _, err := d.p.Probe(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, subjects := range []string{">", "s.>", "s.none"} {
		same := func(what string, read func(*stream.Reader) (stream.Message, error)) {
			r := stream.Reader{Conn: d.p.link.nc, Domain: "hub", Stream: s, Subjects: subjects}
			got, errGot := read(&r)
			r.Small = true
			if want, errWant := read(&r); fmt.Sprint(got) != fmt.Sprint(want) || !errors.Is(errGot, errWant) {
				t.Errorf("%s of %s: got %v, %v, want %v, %v", what, subjects, got, errGot, want, errWant)
			}
		}
		same("last", func(r *stream.Reader) (stream.Message, error) { return r.Last(t.Context()) })
		for _, n := range []uint64{1, 2, 7, warmUp + 1, warmUp + 2, warmUp + 3, 1000} {
			same(fmt.Sprint("at ", n), func(r *stream.Reader) (stream.Message, error) { return r.At(t.Context(), n) })
			same(fmt.Sprint("next ", n), func(r *stream.Reader) (stream.Message, error) { return r.Next(t.Context(), n) })
		}
	}
	if s.Small(1<<20) || s.Findings("s.{topic}").Has("leaf_node") {
		t.Error("no consumer was used")
	}
}

// A stream without large messages works with the permissions of a plain publisher, whichever server enforces them.
func TestReadsAcrossALeafWithoutPermissionForConsumers(t *testing.T) {
	t.Parallel()
	for _, denied := range []string{"$JS.hub.API.CONSUMER.>", "$JS.hub.API.CONSUMER.MSG.NEXT.>"} {
		for name, restrict := range map[string]func(*server.Options){
			"the user": func(o *server.Options) {
				o.NoAuthUser = "relay"
				o.Users = []*server.User{{Username: "relay", Permissions: &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{denied}}}}}
			},
			"the link": func(o *server.Options) { o.LeafNode.Remotes[0].DenyExports = []string{denied} },
		} {
			t.Run(name+" "+denied, func(t *testing.T) {
				t.Parallel()
				d := newAcrossLeaf(t, 1, func(*jetstream.StreamConfig) {}, restrict)
				ids := d.warm()
				s, last, err := d.p.Probe(t.Context())
				if err != nil || last.EventID != ids[len(ids)-1] || !s.Findings("s.{topic}").Has("leaf_node") {
					t.Errorf("the last message is %+v, or nothing warns: %v", last, err)
				}
			})
		}
	}
}

// The hub's answer to the question about the user is occasionally the first. Here it is the only one.
func TestPermissionsOfTheLeafNodeAreNotTheUsers(t *testing.T) {
	t.Parallel()
	d := newAcrossLeaf(t, 1, func(*jetstream.StreamConfig) {})
	proxy, err := sandbox.StartProxy(t.Context(), d.leaf.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close()
	var fromHub atomic.Bool
	proxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if !bytes.Contains(m.Body, []byte(`"data":{"user"`)) {
			return sandbox.Forward
		}
		if bytes.Contains(m.Body, []byte(d.leaf.ID())) {
			return sandbox.Drop
		}
		fromHub.Store(true)
		return sandbox.Forward
	})
	d.p.cfg.Conn.URL = "nats://" + proxy.Addr()
	if _, _, err := d.p.Probe(t.Context()); err != nil || !fromHub.Load() {
		t.Errorf("the hub has answered: %t; the probe's error: %v", fromHub.Load(), err)
	}
}

// largeRead returns a function that reads the first of two messages that are too large for a request, through a proxy with the hook.
func largeRead(t *testing.T, hook func(*sandbox.Proxy, sandbox.NATSMessage) sandbox.Action) func(context.Context) error {
	t.Helper()
	d := newAcrossLeaf(t, 1, func(*jetstream.StreamConfig) {})
	for range 2 {
		if _, err := d.js.Publish(t.Context(), "s.a", make([]byte, largeMessage)); err != nil {
			t.Fatal(err)
		}
	}
	proxy, err := sandbox.StartProxy(t.Context(), d.leaf.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = proxy.Close() })
	nc, link := dial(t, stream.ConnConfig{URL: "nats://" + proxy.Addr()}), d.link()
	s, err := stream.Inspect(t.Context(), nc, "hub", "S")
	if err != nil {
		t.Fatal(err)
	}
	proxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action { return hook(proxy, m) })
	r := stream.Reader{Conn: nc, Domain: "hub", Stream: s, Subjects: ">"}
	return func(ctx context.Context) error {
		m, err := r.Next(ctx, 1)
		if err == nil && (m.Sequence != 1 || m.PayloadBytes != largeMessage) {
			t.Errorf("the read returned sequence %d with %d bytes", m.Sequence, m.PayloadBytes)
		}
		if d.link() != link {
			t.Error("the leaf node's connection was closed")
		}
		return err
	}
}

const largeMessage = 900_000 // bytes

// A cluster drops the request for a consumer while it elects its meta leader, and drops a pull request that arrives before the
// new consumer's subscription has reached the other servers. Neither says anything about the next attempt.
func TestReadAcrossALeafSurvivesADroppedMessage(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, matches := range map[string]func(sandbox.NATSMessage) bool{
		"the creation":     func(m sandbox.NATSMessage) bool { return strings.Contains(m.Subject, ".CONSUMER.CREATE.") },
		"the pull request": func(m sandbox.NATSMessage) bool { return strings.Contains(m.Subject, ".CONSUMER.MSG.NEXT.") },
		"the delivery":     func(m sandbox.NATSMessage) bool { return m.PayloadBytes == largeMessage },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var dropped atomic.Bool
			read := largeRead(t, func(_ *sandbox.Proxy, m sandbox.NATSMessage) sandbox.Action {
				if matches(m) && dropped.CompareAndSwap(false, true) {
					return sandbox.Drop
				}
				return sandbox.Forward
			})
			if err := read(t.Context()); err != nil || !dropped.Load() {
				t.Errorf("a message was dropped: %t; the read's error: %v", dropped.Load(), err)
			}
		})
	}
}

// On a slow link a second attempt would only queue another copy behind the first.
func TestReadAcrossALeafWaitsForASlowDelivery(t *testing.T) {
	t.Parallel()
	var deliveries atomic.Int32
	read := largeRead(t, func(proxy *sandbox.Proxy, m sandbox.NATSMessage) sandbox.Action {
		switch {
		case m.PayloadBytes == largeMessage && deliveries.Add(1) == 1:
			return sandbox.Hold
		case strings.Contains(m.Subject, ".STREAM.INFO."): // the reader has begun to doubt
			proxy.Release()
			return sandbox.Drop
		}
		return sandbox.Forward
	})
	if err := read(t.Context()); err != nil || deliveries.Load() != 1 {
		t.Errorf("the message crossed the link %d times: %v", deliveries.Load(), err)
	}
}

// The commands cancel with the signal as the cause, and recognise an interruption by context.Canceled.
func TestInterruptedReadAcrossALeafIsCanceled(t *testing.T) {
	t.Parallel()
	ctx, interrupt := context.WithCancelCause(t.Context())
	defer interrupt(nil)
	read := largeRead(t, func(_ *sandbox.Proxy, m sandbox.NATSMessage) sandbox.Action {
		if !strings.Contains(m.Subject, ".CONSUMER.MSG.NEXT.") {
			return sandbox.Forward
		}
		interrupt(errors.New("a signal"))
		return sandbox.Drop
	})
	if err := read(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("the read's error is %v", err)
	}
}

func TestLeafWithoutConsumersIsNamed(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*jetstream.StreamConfig){
		"work queue": func(s *jetstream.StreamConfig) { s.Retention = jetstream.WorkQueuePolicy },
		"no quota":   func(s *jetstream.StreamConfig) { s.MaxConsumers = 1 },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newAcrossLeaf(t, 1, change)
			if _, err := d.stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "app"}); err != nil {
				t.Fatal(err)
			}
			d.expect(d.warm())
			warning := func() (fix string) {
				s, _, err := d.p.Probe(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				for _, f := range s.Findings("s.{topic}") {
					if f.Code == finding.StreamAcrossLeaf {
						fix = f.Fix
					}
				}
				return fix
			}
			cfg := d.stream.CachedInfo().Config
			if _, err := fmt.Sscanf(warning(), "nats stream edit S --max-msg-size %d", &cfg.MaxMsgSize); err != nil {
				t.Fatal(err)
			}
			if _, err := d.js.UpdateStream(t.Context(), cfg); err != nil || warning() != "" {
				t.Errorf("the warning stays: %v", err)
			}
		})
	}
}
