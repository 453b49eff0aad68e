package publisher

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

func shared(c *jetstream.StreamConfig) {
	c.Subjects, c.AllowAtomicPublish, c.AllowBatchPublish = []string{"s.>", "app.>"}, true, true
}

// Another publisher stores a message before each one of relay's.
func TestBusyPublisherDoesNotInterrupt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fence   stream.Fence
		subject string
		atomic  bool
	}{
		"by default":                    {"", "app.x", true},
		"subject fence without batches": {stream.FenceSubject, "app.x", false},
		"no fence":                      {stream.FenceNone, "s.x", true},
		"no fence and no batches":       {stream.FenceNone, "s.x", false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDriver(t, func(s *jetstream.StreamConfig) { shared(s); s.AllowAtomicPublish = c.atomic })
			d.viaProxy().OnNATS(func(m sandbox.NATSMessage) (pass sandbox.Action) {
				if m.ToServer && m.Subject == "s.a" {
					if _, err := d.js.Publish(t.Context(), c.subject, nil); err != nil {
						t.Error(err)
					}
				}
				return pass
			})
			events, ids := series(1, 60)
			receipts := make([]string, 2*len(events))
			d.p.cfg.Fence = c.fence
			d.p.cfg.Stored = func(ev *outbox.Event, _ *stream.State, seq uint64) { receipts[seq-1] = ev.ID }
			d.begin(0)
			d.read(events...)
			d.mustRun()
			d.expect(receipts)
			if own := slices.DeleteFunc(receipts, func(id string) bool { return id == "" }); !slices.Equal(own, ids) || d.p.Counts().Epochs != 1 {
				t.Errorf("%d epochs stored %v", d.p.Counts().Epochs, own)
			}
		})
	}
}

func TestSubjectFenceStopsAReplacedLeader(t *testing.T) {
	t.Parallel()
	old := newDriver(t, shared)
	before := old.warm()
	events, ids := series(warmUp+1, warmUp+10)
	next := &driver{t: t, js: old.js, stream: old.stream}
	next.start(old.js.Conn().ConnectedUrl())
	next.begin(0)
	next.read(events...)
	next.mustRun()
	next.outlive()
	old.read(events...)
	old.mustRun()
	old.expect(append(before, ids...))
	old.expectCounts(Counts{Published: warmUp, Skipped: 10})
}

// None of these refusals is a reason to pause.
func TestLockstepGetsPastRoutineRefusals(t *testing.T) {
	t.Parallel()
	d := newDriverOn(t, &server.Options{JetStream: true, JetStreamLimits: server.JSLimitOpts{MaxBatchSize: 10}},
		func(s *jetstream.StreamConfig) { shared(s); longWindow(s) })
	d.warm()
	if err := d.stream.Purge(t.Context()); err != nil { // like max_age, it resets the fence
		t.Fatal(err)
	}
	events, ids := series(warmUp+1, warmUp+100)
	again := events[50]
	again.Position.Index++
	d.read(slices.Insert(events, 51, again)...)
	d.mustRun()
	d.expect(ids)
	d.expectCounts(Counts{Published: warmUp + 100, Duplicates: 1})
	if len(d.ends) > 0 {
		t.Errorf("pauses: %v", d.ends)
	}
}

// An event that passes the rules fits at every place of a batch.
func TestLockstepHeadersFitTheLimit(t *testing.T) {
	t.Parallel()
	const limit = 1000
	d := newDriver(t, func(s *jetstream.StreamConfig) { shared(s); s.MaxMsgSize = limit })
	d.begin(0)
	events, ids := series(1, 7)
	for i := range events {
		ev := &events[i]
		for ev.Payload = make([]byte, limit); d.p.Judge(ev) != nil; {
			ev.Payload = ev.Payload[1:]
		}
	}
	d.read(events...)
	d.mustRun()
	if d.expect(ids); d.p.Counts().Epochs != 1 {
		t.Errorf("epochs ended: %v", d.ends)
	}
}

func TestUnfencedEventsSurviveRepublish(t *testing.T) {
	t.Parallel()
	d := newDriver(t, func(s *jetstream.StreamConfig) {
		shared(s)
		s.RePublish = &jetstream.RePublish{Source: "s.>", Destination: "copy.>"}
	})
	d.p.cfg.Fence = stream.FenceNone
	d.warm()
	copies, err := d.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "COPY", Subjects: []string{"copy.>"}})
	if err != nil {
		t.Fatal(err)
	}
	events, ids := series(warmUp+1, warmUp+20)
	d.read(events...)
	d.mustRun()
	sandbox.WaitFor(t, 20*time.Second, "the last event is republished", func() (bool, error) {
		m, err := copies.GetLastMsgForSubject(t.Context(), "copy.a")
		return err == nil && m.Header.Get(outbox.HeaderMsgID) == ids[len(ids)-1], err
	})
	d.stream = copies
	d.expect(ids)
}

func TestUnsafeSubjectFenceIsRefused(t *testing.T) {
	t.Parallel()
	d := newDriver(t, func(s *jetstream.StreamConfig) { shared(s); s.Retention = jetstream.WorkQueuePolicy })
	d.p.cfg.Fence = stream.FenceSubject
	if _, _, err := d.p.Probe(t.Context()); err == nil || !strings.Contains(err.Error(), "workqueue") {
		t.Errorf("got %v", err)
	}
}
