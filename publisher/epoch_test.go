package publisher

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/stream"
)

// An ended epoch still takes the missing answers. They tell whether a refusal certainly means one event, and settle
// need not wait for its timeout.
func TestSettleTakesTheAnswersThatAreOut(t *testing.T) {
	t.Parallel()
	srv := sandbox.NATSServer(t, &server.Options{})
	others := dial(t, stream.ConnConfig{URL: srv.ClientURL()})
	requests, err := others.SubscribeSync("s.a")
	if err != nil {
		t.Fatal(err)
	}
	if err := others.Flush(); err != nil {
		t.Fatal(err)
	}
	l, err := dialLink(t.Context(), stream.ConnConfig{URL: srv.ClientURL()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.nc.Close)
	woken := make(chan struct{}, 10)
	e, err := newEpoch(l, 0, testOrigin.String(), &stream.Reader{Stream: stream.State{Name: "S"}}, func() { woken <- struct{}{} }, singly)
	if err != nil {
		t.Fatal(err)
	}
	messages := make([]*nats.Msg, 2)
	for i := range messages {
		ev := event(strings.Repeat("e", i+1), 1)
		if err := e.protocol.send(outgoing{event: &ev}); err != nil {
			t.Fatal(err)
		}
		if messages[i], err = requests.NextMsg(sandbox.Patience); err != nil {
			t.Fatal(err)
		}
	}
	respond := func(i int, text string) {
		if err := messages[i].Respond([]byte(text)); err != nil {
			t.Error(err)
		}
	}
	respond(1, `{"error":{"code":400,"err_code":10071,"description":"wrong last sequence: 0"},"stream":"S","seq":0}`)
	<-woken
	e.end() // as the loop does when it sees the failure

	// The second answer arrives in the middle of settle. Simulated time stands still during the wait for answered,
	// because that channel is from outside the bubble.
	const answerAfter = settleTimeout / 2
	due := make(chan struct{})
	answered := make(chan error, 1)
	go func() {
		<-due
		respond(0, `{"error":{"code":503,"err_code":10077,"description":"maximum messages exceeded"},"stream":"S","seq":0}`)
		answered <- sandbox.Until(t.Context(), sandbox.Patience, "the epoch takes the answer", func() (bool, error) {
			return e.answered.Load() == 2, nil
		})
	}()
	synctest.Test(t, func(t *testing.T) {
		var answering sync.WaitGroup
		defer answering.Wait()
		answering.Go(func() {
			<-time.After(answerAfter)
			close(due)
			if err := <-answered; err != nil {
				t.Error(err)
			}
		})
		began := time.Now()
		e.settle(t.Context())
		if took := time.Since(began); took < answerAfter || took >= settleTimeout {
			t.Errorf("waited for %s, the last answer came after %s", took, answerAfter)
		}
	})
	if e.alone() {
		t.Error("one of two refused messages counts as alone")
	}
	if e.sub.IsValid() {
		t.Error("answers are still taken")
	}
}

// Settle waits only once for an answer that never arrives, however often the next Resume fails.
func TestSettleWaitsOnce(t *testing.T) {
	t.Parallel()
	srv := sandbox.NATSServer(t, &server.Options{})
	others := dial(t, stream.ConnConfig{URL: srv.ClientURL()})
	if _, err := others.SubscribeSync("s.a"); err != nil {
		t.Fatal(err)
	}
	if err := others.Flush(); err != nil {
		t.Fatal(err)
	}
	l, err := dialLink(t.Context(), stream.ConnConfig{URL: srv.ClientURL()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.nc.Close)
	e, err := newEpoch(l, 0, testOrigin.String(), &stream.Reader{Stream: stream.State{Name: "S"}}, func() {}, singly)
	if err != nil {
		t.Fatal(err)
	}
	ev := event("e", 1)
	if err := e.protocol.send(outgoing{event: &ev}); err != nil {
		t.Fatal(err)
	}
	e.end()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		for range 3 {
			e.settle(t.Context())
		}
		if took := time.Since(began); took != settleTimeout {
			t.Errorf("waited for %s, want %s", took, settleTimeout)
		}
	})
}

// A pending event that the next epoch finds in the tail counts as stored as soon as the epoch begins.
func TestFoundIsStoredAtOnce(t *testing.T) {
	eachMode(t, nil, func(t *testing.T, d *driver) {
		d.begin(0)
		d.read(event("a", 1))
		if err := d.p.Publish(time.Now()); err != nil {
			t.Fatal(err)
		}
		d.read(event("b", 2))
		d.acked(1)
		d.p.endEpoch() // before Collect
		for i, want := range []int{1, 0} {
			if err := d.resume(0); err != nil {
				t.Fatal(err)
			}
			if n, _ := d.p.Pending(); n != want || d.p.Stored() != uint64(2-want) || d.p.Counts().Skipped != uint64(i+1) {
				t.Errorf("%d events are pending, %d are stored, %+v, want %d pending", n, d.p.Stored(), d.p.Counts(), want)
			}
			if i == 0 {
				if err := d.p.Publish(time.Now()); err != nil {
					t.Fatal(err)
				}
				d.acked(1)
				d.p.endEpoch()
			}
		}
	})
}

// acked waits, without Collect, until the epoch has so many answers.
func (d *driver) acked(n uint64) {
	d.t.Helper()
	sandbox.WaitFor(d.t, 5*time.Second, "answers", func() (bool, error) { return d.p.epoch.answered.Load() >= n, nil })
}

func singly(e *epoch) protocol { return &singles{epoch: e} }
