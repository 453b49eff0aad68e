package app

import (
	"encoding/json"
	"errors"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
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

// nextSearch waits for the next request for a message on the rare subject, and returns the sequence where it begins.
func (r *rareEvent) nextSearch() uint64 {
	r.t.Helper()
	for {
		m, err := r.tap.NextMsg(sandbox.Patience)
		r.check(err)
		var request struct {
			Seq    uint64
			Filter string `json:"next_by_subj"`
		}
		r.check(json.Unmarshal(m.Data, &request))
		if request.Filter == r.subject {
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
	sandbox.WaitFor(t, sandbox.Patience, "a search begins at the event", func() (bool, error) { return r.nextSearch() == 21, nil })
}

func TestRelayContinuesItsSearchOnANewConnection(t *testing.T) {
	t.Parallel()
	r := newRareEvent(t)
	broker := proxy(t, sandbox.JetStream(t).Addr())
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
	r.searches()
	_, err := r.js().Publish(t.Context(), r.subject, nil)
	r.check(err)
	awaitBacklog("2")
	if starts := r.searches(); len(starts) == 0 || slices.Min(starts) != 21 {
		t.Errorf("the searches begin at %v", starts)
	}
}
