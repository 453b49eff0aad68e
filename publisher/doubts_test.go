package publisher

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

func batched(s *jetstream.StreamConfig) { s.AllowBatchPublish = true }

// deferring lets the publisher defer read-backs, and returns the ids of its receipts so far.
func (d *driver) deferring() (receipts *[]string) {
	receipts = new([]string)
	d.p.cfg.DeferReadBacks = true
	d.p.cfg.Stored = func(ev *outbox.Event, _ *stream.State, _ uint64) { *receipts = append(*receipts, ev.ID) }
	return receipts
}

// awaitProof takes answers until every stored event is proved, or the epoch has ended.
func (d *driver) awaitProof() (reason error) {
	d.t.Helper()
	sandbox.WaitFor(d.t, time.Minute, "the events in doubt are read back", func() (bool, error) {
		reason = d.p.Collect(time.Now())
		return reason != nil || d.p.Proved() == d.p.Stored(), nil
	})
	return reason
}

func TestEpochGoesOnWithoutAMetaLeader(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	cluster, err := sandbox.StartNATSCluster(t.Context(), sandbox.NATSConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cluster.Close() })
	nodes := slices.Clone(cluster.Nodes())
	d := &driver{t: t}
	if d.js, err = jetstream.New(dial(t, stream.ConnConfig{URL: nodes[0].URL()})); err != nil {
		t.Fatal(err)
	}
	sandbox.WaitFor(t, time.Minute, "the stream is created", func() (bool, error) {
		d.stream, err = d.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, AllowBatchPublish: true})
		return err == nil, err
	})
	// The stream's node comes first, and is the one that stays.
	host := slices.IndexFunc(nodes, func(n *sandbox.NATSProcess) bool { return n.Name() == d.stream.CachedInfo().Cluster.Leader })
	nodes[0], nodes[host] = nodes[host], nodes[0]
	if d.js, err = jetstream.New(dial(t, stream.ConnConfig{URL: nodes[0].URL()})); err == nil {
		d.stream, err = d.js.Stream(t.Context(), "S")
	}
	if err != nil {
		t.Fatal(err)
	}
	d.start(nodes[0].URL())
	receipts := d.deferring()
	before := d.warm()

	for _, n := range nodes[1:] {
		if err := n.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	sandbox.WaitFor(t, 2*time.Minute, "the API refuses", func() (bool, error) {
		_, err := d.p.epoch.reader.At(t.Context(), 1)
		return errors.Is(err, stream.ErrStreamUnavailable), nil
	})
	events, ids := series(warmUp+1, warmUp+3*d.p.cfg.Window)
	for chunk := range slices.Chunk(events, d.p.cfg.Window) {
		d.read(chunk...)
		d.mustRun()
	}
	if proved := d.p.Proved(); proved >= d.p.Stored() || slices.Contains(*receipts, slices.Concat(before, ids)[proved]) {
		t.Fatalf("%d of %d events are proved, with %d receipts", proved, d.p.Stored(), len(*receipts))
	}

	for _, n := range nodes[1:] {
		if err := n.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.awaitProof(); err != nil {
		t.Fatal(err)
	}
	d.expect(append(before, ids...))
	if len(*receipts) != warmUp+len(ids) || d.p.Counts().Epochs != 1 {
		t.Errorf("%d receipts in %d epochs", len(*receipts), d.p.Counts().Epochs)
	}
}

// Another writer takes an event's id and sequence while the API is silent, and the duplicate window passes meanwhile.
func TestLateReadBackFindsACollision(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	const at = 3
	d := newDriver(t, func(s *jetstream.StreamConfig) { batched(s); longWindow(s) })
	proxy := d.viaProxy()
	d.p.cfg.AckTimeout = sandbox.Stretch(2 * time.Second)
	receipts := d.deferring()
	d.warm()
	events, ids := series(warmUp+1, warmUp+6)
	var silent, held atomic.Bool
	silent.Store(true)
	proxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		switch {
		case m.ToServer && strings.HasPrefix(m.Subject, "$JS.API.") && silent.Load():
			return sandbox.Drop
		case m.ToServer && strings.HasSuffix(string(m.Body), "taken") && held.CompareAndSwap(false, true):
			return sandbox.Hold
		}
		return sandbox.Forward
	})
	events[at].Payload = []byte("taken")
	d.read(events...)
	d.pause()
	ran := make(chan error, 1)
	go func() { ran <- d.run() }()
	d.until(func() bool { return held.Load() && len(d.ids()) == warmUp+at })
	d.forge(ids[at], "other")
	proxy.Release()
	if err := <-ran; err != nil {
		t.Fatal(err)
	}
	if d.p.Proved() > warmUp+at || slices.Contains(*receipts, ids[at]) {
		t.Fatalf("%d events are proved, with the receipts %v", d.p.Proved(), *receipts)
	}

	short := d.stream.CachedInfo().Config
	short.Duplicates = 100 * time.Millisecond
	if _, err := d.js.UpdateStream(t.Context(), short); err != nil {
		t.Fatal(err)
	}
	d.outlive()
	silent.Store(false)
	if d.awaitProof() == nil {
		t.Fatal("the skipped event is proved")
	}
	if err := d.resume(0); !errors.Is(err, ErrReplay) {
		t.Fatalf("the session goes on: %v", err)
	}
	d.begin(events[0].Position.CommitLSN)
	d.read(events...)
	d.expectReused(d.run(), ids[at], at)
}

// The new stream begins after the old one's last sequence, so the events in doubt look as if its limits had removed them.
func TestEventsInDoubtAreNotProvedByAnotherStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	d := newDriver(t, batched)
	proxy := d.viaProxy()
	d.p.cfg.AckTimeout = sandbox.Stretch(2 * time.Second)
	receipts := d.deferring()
	d.warm()
	var silent atomic.Bool
	silent.Store(true)
	proxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if m.ToServer && strings.HasPrefix(m.Subject, "$JS.API.") && silent.Load() {
			return sandbox.Drop
		}
		return sandbox.Forward
	})
	d.p.scope.contended = contendedFor // every message is read back
	events, _ := series(warmUp+1, warmUp+6)
	d.read(events...)
	d.mustRun()
	proved := len(*receipts)
	if d.p.Proved() == d.p.Stored() {
		t.Fatal("no event is in doubt")
	}

	next := d.stream.CachedInfo().Config
	next.FirstSeq = 1000
	err := d.js.DeleteStream(t.Context(), next.Name)
	if err == nil {
		d.stream, err = d.js.CreateStream(t.Context(), next)
	}
	if err != nil {
		t.Fatal(err)
	}
	silent.Store(false)
	if d.awaitProof() == nil || len(*receipts) != proved {
		t.Fatalf("the events in doubt are proved: %v", *receipts)
	}
	if err := d.resume(0); !errors.Is(err, ErrReplay) {
		t.Fatalf("the session goes on: %v", err)
	}
}

func TestReadBacksFitASubscriptionLimit(t *testing.T) {
	t.Parallel()
	d := newDriverOn(t, &server.Options{JetStream: true, MaxSubs: 20}, batched)
	before := d.warm()
	d.p.scope.contended = contendedFor // every message is read back
	events, ids := series(warmUp+1, warmUp+500)
	d.read(events...)
	d.mustRun()
	d.expect(append(before, ids...))
	if d.p.Counts().Epochs != 1 {
		t.Errorf("epochs ended: %v", d.ends)
	}
}
