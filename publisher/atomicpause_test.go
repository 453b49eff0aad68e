package publisher

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

func TestAtomicPauseGrowsWhileRefusalsFollowEachOther(t *testing.T) {
	t.Parallel()
	var a atomicPause
	now := time.Unix(1_700_000_000, 0)
	for i, want := range []time.Duration{1, 2, 4, 8, 16, 30, 30} {
		if first := a.begin(now); first != (i == 0) || a.length != want*time.Second {
			t.Fatalf("pause %d lasts %s, and is the first: %t", i+1, a.length, first)
		}
		now = a.until
	}
	if !a.begin(now.Add(time.Minute)) || a.length != shortestAtomicPause {
		t.Errorf("after a minute of batches the pause lasts %s", a.length)
	}
}

func TestRefusedAtomicBatchesDoNotStopDelivery(t *testing.T) {
	t.Parallel()
	limits := server.JSLimitOpts{MaxBatchInflightPerStream: 1, MaxBatchTimeout: time.Hour}
	d := newDriverOn(t, &server.Options{JetStream: true, JetStreamLimits: limits}, shared)
	var log strings.Builder
	d.p.log = slog.New(slog.NewTextHandler(&log, nil))
	open := &nats.Msg{Subject: "app.x", Header: nats.Header{headerBatchID: {"other"}, headerBatchSequence: {"1"}}}
	if _, err := d.js.Conn().RequestMsgWithContext(t.Context(), open); err != nil {
		t.Fatal(err)
	}
	events, ids := series(1, 300)
	d.begin(0)
	d.read(events...)
	d.mustRun()
	d.expect(ids)
	if len(d.ends) > 0 || strings.Count(log.String(), "too many inflight (10210)") != 1 {
		t.Errorf("pauses: %v\n%s", d.ends, &log)
	}
}

// A single server whose account fills up keeps the beginning of a batch, and does not answer.
func TestAtomicBatchStoredInPart(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const room, size = 40, 10_000 // events; the batch of 32 to 63 crosses that
	srv := sandbox.NATSServer(t, &server.Options{JetStream: true})
	limit := func(bytes int64) {
		limits := server.JetStreamAccountLimits{MaxMemory: -1, MaxStore: bytes, MaxStreams: -1, MaxConsumers: -1}
		if err := srv.GlobalAccount().UpdateJetStreamLimits(map[string]server.JetStreamAccountLimits{"": limits}); err != nil {
			t.Fatal(err)
		}
	}
	limit(room * size)
	d := newDriverAt(t, srv.ClientURL(), func(s *jetstream.StreamConfig) { shared(s); longWindow(s) })
	d.p.cfg.AckTimeout = sandbox.Stretch(time.Second)
	events, ids := series(1, 100)
	for i := range events {
		events[i].Payload = bytes.Repeat(fmt.Append(nil, i%10), size)
	}
	d.begin(0)
	d.read(events...)
	d.until(func() bool { return d.p.Collect(time.Now()) != nil || d.p.Publish(time.Now()) != nil })
	if stored := len(d.ids()); stored <= int(d.p.Stored()) || stored > room {
		t.Fatalf("the stream has %d events, and %d are acked: no batch was stored in part", stored, d.p.Stored())
	}
	limit(-1)
	d.mustRun()
	d.expect(ids)
	if counts := d.p.Counts(); counts.Duplicates+counts.Reorders > 0 {
		t.Errorf("%+v", counts)
	}
}
