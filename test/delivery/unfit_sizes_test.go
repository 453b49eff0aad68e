package delivery

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// sized inserts an event whose payload has that many bytes.
const sized = `INSERT INTO outbox (id, topic, payload) VALUES ($1, 'order.created', repeat('x', $2))`

// A payload over the limit of the server or of the stream stops relay. The smaller limit counts.
func TestTooLargePayloadStopsRelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const kb = 1024
	for _, c := range []struct {
		name  string
		limit int // of the stream; 0: none
		bad   []int
		text  string
	}{
		{"max_msg_size", 32 * kb, []int{40 * kb, 64 * kb, 70 * kb}, "over the limit of 32768"},
		{"max_payload", 0, []int{64 * kb, 70 * kb}, "over the limit of 65536"}, // the headers count
	} {
		nats, err := sandbox.StartNATS(t.Context(), sandbox.NATSConfig{Configure: func(o *server.Options) { o.MaxPayload = 64 * kb }})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = nats.Close() })
		w := harness.New(t, harness.Config{
			NATSURL: nats.URL(), NATSAddr: nats.Addr(), DDL: textOutbox(),
			Stream: func(s *jetstream.StreamConfig) { harness.Window100ms(s); s.MaxMsgSize = int32(c.limit) },
		})
		r := &rows{t: t, w: w}
		r.put(sized, 20*kb)
		bad := make([]string, len(c.bad))
		for i, size := range c.bad {
			bad[i] = r.id()
			w.Exec(sized, bad[i], size)
		}
		r.put(sized, 20*kb)
		all := r.good
		r.good = all[:1]
		for i, id := range bad {
			t.Logf("%s: %d bytes", c.name, c.bad[i])
			r.halt(id, "headers and payload have up to "+fmt.Sprint(c.bad[i])[:1], c.text)
		}
		r.good = all
		r.rest()
	}
}

// Somebody lowers the size limit of the stream while relay runs. Relay stops at the first event that is too large.
func TestSizeLimitLoweredWhileRelayRuns(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms, DDL: textOutbox()})
	r := &rows{t: t, w: w}
	relay := w.Start()
	r.put(sized, 20_000)
	w.WaitCount(1)
	w.WaitConfirmed()
	config := w.Stream().CachedInfo().Config
	config.MaxMsgSize = 10_000
	if _, err := w.JS.UpdateStream(t.Context(), config); err != nil {
		t.Fatal(err)
	}
	r.put(sized, 9_000)
	w.WaitCount(2)
	id := r.id()
	w.Exec(sized, id, 20_000)
	r.halted(relay, id, "the stream refuses it: message size exceeds maximum allowed (10054)")
	r.put(sized, 9_000)
	r.rest()
}

// A row that no memory limit would survive is poison like any other: the relay names it, also where its id comes last, and passes
// over it. What no event needs may be as large as it likes.
func TestHugeRows(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const mb = 1 << 20
	w := harness.New(t, harness.Config{Stream: harness.Window100ms, DDL: []string{
		`CREATE TABLE outbox (document text, payload bytea, headers json, topic text, id uuid)`,
	}})
	r := &rows{t: t, w: w}
	const sql = `INSERT INTO outbox SELECT repeat('d', $2), convert_to(repeat('p', $3), 'UTF8'), ('{"a": "' || repeat('h', $4) || '"}')::json, 'order.created', $1`
	r.put(sql, 100*mb, 100, 10)
	r.put(sql, mb, mb/2, 60_000)
	all := r.good
	bad := []struct {
		id, text string
	}{
		{r.id(), `its column "payload" has 83886082 bytes of text, more than any message can have`},
		{r.id(), "over the limit of 1048576"},
		{r.id(), `its column "headers" has 20971529 bytes of text, more than any message can have`},
	}
	w.Exec(sql, bad[0].id, mb, 40*mb, 10)
	w.Exec(sql, bad[1].id, 100, 30*mb, 10)
	w.Exec(sql, bad[2].id, 0, 0, 20*mb)
	r.put(sql, 0, 100, 10)
	r.good, all = all, r.good
	for i := range len(bad) + 1 {
		relay := w.Start(append(r.flags(), "--session-timeout=5m")...) // one such row takes seconds under the race detector
		// Sampled while the relay runs: for a process that has ended, Linux reports its parent's peak if that is higher.
		var peak int64
		stop := fixture.Repeat(time.Millisecond, func() {
			if usage, err := sandbox.UsageOf(relay.PID()); err == nil {
				peak = max(peak, usage.PeakRSSBytes)
			}
		})
		t.Cleanup(stop)
		if i < len(bad) {
			r.halted(relay, bad[i].id, bad[i].text)
		} else {
			r.good = all
			w.ExpectIDs(r.good)
			w.WaitConfirmed()
			harness.Stopped(t, relay)
		}
		stop()
		t.Logf("relay %d: resident at most %d MiB", i+1, peak/mb)
		limit := uint64(256)
		if harness.Race {
			limit *= 4 // what the race detector takes
		}
		if peak == 0 && runtime.GOOS == "linux" || uint64(peak/mb) > limit {
			t.Errorf("relay %d: %d MiB were resident, deploy/kubernetes gives %d", i+1, peak/mb, limit)
		}
	}
}
