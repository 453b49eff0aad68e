package commands

import (
	"encoding/json"
	"errors"
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// rareEvent is a service of a rare subject, whose only event waits at sequence 21, and a tap on the requests with which
// anybody makes NATS search for it.
type rareEvent struct {
	*billing
	subject string
	tap     *nats.Subscription
}

func newRareEvent(t *testing.T) *rareEvent {
	t.Helper()
	w := newWorld(t)
	prefix := strings.ToLower(w.stream)
	r := &rareEvent{subject: prefix + ".rare"}
	config := inbox.ConsumerConfig("billing")
	config.FilterSubject = r.subject
	r.billing = newBilling(w, sandbox.Database(t), config)
	js := w.js()
	for range 20 {
		_, err := js.Publish(t.Context(), prefix+".other", nil)
		r.check(err)
	}
	_, err := js.Publish(t.Context(), r.subject, nil)
	r.check(err)
	_, err = r.pool.Exec(t.Context(), `INSERT INTO processed_events (consumer, event_id) VALUES ('billing', 'earlier')`)
	r.check(err)
	sandbox.WaitFor(t, sandbox.Patience, "the event waits", func() (bool, error) {
		info, err := r.consumer.Info(t.Context())
		return err == nil && info.NumPending+uint64(max(0, info.NumAckPending)) == 1, err
	})
	r.tap, err = js.Conn().SubscribeSync("$JS.API.STREAM.MSG.GET." + w.stream)
	r.check(err)
	r.check(js.Conn().Flush())
	return r
}

// messageRequest asks for the message at a sequence, or with a filter for the next one from there.
type messageRequest struct {
	Seq    uint64
	Filter string `json:"next_by_subj"`
}

func (r *rareEvent) nextRequest() (request messageRequest) {
	r.t.Helper()
	m, err := r.tap.NextMsg(sandbox.Patience)
	r.check(err)
	r.check(json.Unmarshal(m.Data, &request))
	return request
}

// nextSearch waits for the next request for a message on the rare subject, and returns the sequence where it begins.
func (r *rareEvent) nextSearch() uint64 {
	r.t.Helper()
	for {
		if request := r.nextRequest(); request.Filter == r.subject {
			return request.Seq
		}
	}
}

// searches returns where each search since the last call has begun. A request of its own marks their end.
func (r *rareEvent) searches() (starts []uint64) {
	r.t.Helper()
	const marker = 1000
	request, err := json.Marshal(map[string]any{"seq": marker, "next_by_subj": r.subject})
	r.check(err)
	_, err = r.js().Conn().Request(r.tap.Subject, request, sandbox.Patience)
	r.check(err)
	for from := r.nextSearch(); from != marker; from = r.nextSearch() {
		starts = append(starts, from)
	}
	return starts
}

func (r *rareEvent) expectNoSearch(who string) {
	r.t.Helper()
	if starts := r.searches(); starts != nil {
		r.t.Errorf("%s has made NATS search from %v", who, starts)
	}
}

func TestWhoNeedsNoOldestMessageDoesNotSearch(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	r := newRareEvent(t)
	for command, shown := range map[string]string{"verify --effects": "billing", "doctor": "takes_messages"} {
		shows(t, relay(t, r.env, command), shown)
		r.expectNoSearch(command)
	}
	watcher := r.startWatcher("--listen=127.0.0.1:0", "--stream", r.stream)
	watcher.expectNoLoss("billing")
	watcher.stop()
	r.expectNoSearch("the watcher")
}

func TestStatusWatchContinuesItsSearch(t *testing.T) {
	t.Parallel()
	r := newRareEvent(t)
	r.start("status", "--watch", "--interval=200ms")
	r.nextSearch()
	sandbox.WaitFor(t, sandbox.Patience, "a later look reads the event without a search", func() (bool, error) {
		return r.nextRequest() == messageRequest{Seq: 21}, nil
	})
	r.searches() // the first look may have repeated its request
	sandbox.WaitFor(t, sandbox.Patience, "so does another look", func() (bool, error) {
		request := r.nextRequest()
		if request.Filter == r.subject {
			t.Errorf("a search begins at %d again", request.Seq)
		}
		return request == messageRequest{Seq: 21}, nil
	})
}

func TestRelayContinuesItsSearchOnANewConnection(t *testing.T) {
	t.Parallel()
	r := newRareEvent(t)
	broker := harness.Proxy(t, sandbox.JetStream(t).Addr())
	_, address := r.startRelay("--nats-url=nats://" + broker.Addr())
	awaitBacklog := func(messages string) {
		t.Helper()
		series := regexp.MustCompile(`(?m)^relay_consumer_behind_messages\S* ` + messages + `$`)
		sandbox.WaitFor(t, sandbox.Patience, "the relay shows the backlog", func() (bool, error) {
			metrics := fetch(t, address+"/metrics")
			return series.MatchString(metrics), errors.New(metrics)
		})
	}
	awaitBacklog("1")
	broker.Cut()
	if r.searches() == nil {
		t.Fatal("the relay has not searched at first, so the test shows nothing")
	}
	_, err := r.js().Publish(t.Context(), r.subject, nil)
	r.check(err)
	awaitBacklog("2")
	r.expectNoSearch("the new connection")
}
