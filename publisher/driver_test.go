package publisher

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// driver drives a publisher as the pump does, without PostgreSQL.
type driver struct {
	t      *testing.T
	p      *Publisher
	js     jetstream.JetStream
	stream jetstream.Stream
	awake  chan struct{}
	ends   []*EpochError
	lose   bool // the test cuts the connection again and again
	paused bool
}

// requestLimit bounds the test's own requests to JetStream. With the race detector on a busy machine, the answer for a
// message of 1 MiB takes seconds.
const requestLimit = time.Minute

var testOrigin = outbox.Origin{Slot: "outbox_relay", System: "7412345678901234567"}

// eachMode runs a test with a stream that takes single messages, and with a stream that takes batches.
func eachMode(t *testing.T, change func(*jetstream.StreamConfig), play func(*testing.T, *driver)) {
	t.Parallel()
	for name, batched := range map[string]bool{"single": false, "batched": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			play(t, newDriver(t, func(c *jetstream.StreamConfig) {
				c.AllowBatchPublish = batched
				if change != nil {
					change(c)
				}
			}))
		})
	}
}

func dial(t *testing.T, cfg stream.ConnConfig) *nats.Conn {
	t.Helper()
	nc, err := stream.Dial(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	return nc
}

// newDriver starts a publisher with its own server and stream.
func newDriver(t *testing.T, change func(*jetstream.StreamConfig)) *driver {
	t.Helper()
	return newDriverOn(t, &server.Options{JetStream: true}, change)
}

func newDriverOn(t *testing.T, opts *server.Options, change func(*jetstream.StreamConfig)) *driver {
	t.Helper()
	return newDriverAt(t, sandbox.NATSServer(t, opts).ClientURL(), change)
}

func newDriverAt(t *testing.T, url string, change func(*jetstream.StreamConfig)) *driver {
	t.Helper()
	nc := dial(t, stream.ConnConfig{URL: url})
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(requestLimit))
	if err != nil {
		t.Fatal(err)
	}
	cfg := jetstream.StreamConfig{Name: "S", Subjects: []string{"s.>"}, Duplicates: 100 * time.Millisecond}
	change(&cfg)
	made, err := js.CreateStream(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	d := &driver{t: t, js: js, stream: made}
	d.start(url)
	return d
}

func (d *driver) start(url string) {
	d.t.Helper()
	template, err := outbox.ParseTemplate("s.{topic}")
	if err != nil {
		d.t.Fatal(err)
	}
	d.awake = make(chan struct{}, 1)
	d.p = New(Config{
		Conn: stream.ConnConfig{URL: url}, Stream: "S", Template: template, Window: 1000, AckTimeout: sandbox.Stretch(5 * time.Second),
	}, sandbox.Logger(d.t))
	d.t.Cleanup(d.p.Close)
}

// begin starts a session and an epoch.
func (d *driver) begin(confirmed pglogrepl.LSN) {
	d.t.Helper()
	d.beginAs(testOrigin, confirmed)
}

func (d *driver) beginAs(origin outbox.Origin, confirmed pglogrepl.LSN) {
	d.t.Helper()
	awake := d.awake
	d.p.Begin(origin, func() {
		select {
		case awake <- struct{}{}:
		default:
		}
	})
	if err := d.resume(confirmed); err != nil {
		d.t.Fatal(err)
	}
}

func (d *driver) resume(confirmed pglogrepl.LSN) error {
	plan := d.p.Resume(confirmed)
	res, err := plan.Run(d.t.Context())
	if err != nil {
		return err
	}
	return d.p.Apply(plan, res)
}

// event returns the only event of a transaction.
func event(id string, commit pglogrepl.LSN) outbox.Event {
	return outbox.Event{
		ID: id, Subject: "s.a", Payload: []byte(`{}`), CommitTime: time.Unix(1_700_000_000, 0).UTC(),
		Position: outbox.Position{CommitLSN: commit},
	}
}

func (d *driver) read(events ...outbox.Event) {
	for i := range events {
		*d.p.Next() = events[i]
		d.p.Admit()
	}
}

// run publishes until no event is pending, or until it cannot.
func (d *driver) run() error {
	d.t.Helper()
	limit := time.NewTimer(sandbox.Stretch(20 * time.Second))
	defer limit.Stop()
	for {
		now := time.Now()
		if end, is := errors.AsType[*EpochError](d.p.Collect(now)); is {
			d.ends = append(d.ends, end)
		}
		if !d.p.Publishing() {
			if err := d.resume(0); err != nil {
				return err
			}
		}
		if d.paused { // after Collect, which can take the last answer for new progress
			d.p.progress, d.paused = now.Add(-lapse), false
		}
		err := d.p.Publish(now)
		if events, _ := d.p.Unstorable(); err != nil && len(events) > 0 {
			d.p.LeaveOut(events)
			continue
		}
		if err != nil && d.p.Flight() == 0 {
			return err
		}
		if !d.p.Publishing() { // Publish ended the epoch, to read the rest of the tail or to ask the stream again
			continue
		}
		if events, _ := d.p.Pending(); events == 0 {
			return nil
		}
		if !d.p.WakeWhen() {
			continue
		}
		select {
		case <-d.awake:
		case <-time.After(time.Until(d.p.AckDeadline())):
		case <-limit.C:
			return fmt.Errorf("stuck with %d of %d stored", d.p.Stored(), d.p.Read())
		}
	}
}

func (d *driver) mustRun() {
	d.t.Helper()
	if err := d.run(); err != nil {
		d.t.Fatal(err)
	}
}

// ids reads the stream's event ids with one request for each message, which the publisher does not do.
func (d *driver) ids() []string {
	d.t.Helper()
	info, err := d.stream.Info(d.t.Context())
	if err != nil {
		d.t.Fatal(err)
	}
	var ids []string
	for seq := info.State.FirstSeq; seq <= info.State.LastSeq; seq++ {
		m, err := d.stream.GetMsg(d.t.Context(), seq)
		if errors.Is(err, jetstream.ErrMsgNotFound) {
			continue
		}
		if err != nil {
			d.t.Fatal(err)
		}
		ids = append(ids, m.Header.Get("Nats-Msg-Id"))
	}
	return ids
}

// foreign publishes a message that no relay wrote, with the same payload as the events of series.
func (d *driver) foreign(id string) {
	d.t.Helper()
	d.forge(id, "{}")
}

func (d *driver) forge(id, body string) {
	d.t.Helper()
	m := nats.NewMsg("s.a")
	m.Data = []byte(body)
	if id != "" {
		m.Header.Set("Nats-Msg-Id", id)
	}
	if _, err := d.js.PublishMsg(d.t.Context(), m); err != nil {
		d.t.Fatal(err)
	}
}

// delete removes a message from the stream.
func (d *driver) delete(seq uint64) {
	d.t.Helper()
	if err := d.stream.DeleteMsg(d.t.Context(), seq); err != nil {
		d.t.Fatal(err)
	}
}

// outlive waits until the stream has forgotten the ids of its messages.
func (d *driver) outlive() {
	d.t.Helper()
	last, err := d.stream.GetLastMsgForSubject(d.t.Context(), "s.>")
	if err != nil {
		d.t.Fatal(err)
	}
	// The server checks for a duplicate before it checks the last id, so the probe is never stored.
	const wrongLastID = 10070
	sandbox.WaitFor(d.t, 20*time.Second, "the duplicate window passes", func() (bool, error) {
		_, err := d.js.Publish(d.t.Context(), last.Subject, nil,
			jetstream.WithMsgID(last.Header.Get(outbox.HeaderMsgID)), jetstream.WithExpectLastMsgID("none"))
		refusal, is := errors.AsType[*jetstream.APIError](err)
		return is && refusal.ErrorCode == wrongLastID, err
	})
}

// awaitEnd takes answers until the epoch has ended, and returns the reason.
func (d *driver) awaitEnd() (reason error) {
	d.t.Helper()
	sandbox.WaitFor(d.t, 5*time.Second, "the epoch ends", func() (bool, error) {
		reason = d.p.Collect(time.Now())
		return reason != nil, nil
	})
	return reason
}

// viaProxy replaces the publisher by one that connects through a proxy.
func (d *driver) viaProxy() *sandbox.Proxy {
	d.t.Helper()
	proxy, err := sandbox.StartProxy(d.t.Context(), d.js.Conn().ConnectedAddr())
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(func() { _ = proxy.Close() })
	d.start("nats://" + proxy.Addr())
	return proxy
}

func (d *driver) until(done func() bool) {
	d.t.Helper()
	sandbox.WaitFor(d.t, 20*time.Second, "the publisher's next step", func() (bool, error) { return done(), nil })
}
