package stream

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// backlogScene is a stream with one consumer, a viewer of it, and a tap on the viewer's requests for messages.
type backlogScene struct {
	t        *testing.T
	server   *server.Server
	nc       *nats.Conn
	js       jetstream.JetStream
	consumer jetstream.Consumer
	viewer   *Viewer
	tap      *nats.Subscription
	subjects []string // of the stream's messages, in order
}

func newBacklogScene(t *testing.T, filters ...string) *backlogScene {
	t.Helper()
	s := &backlogScene{t: t, server: sandbox.NATSServer(t, &server.Options{JetStream: true})}
	s.nc = dial(t, ConnConfig{URL: s.server.ClientURL()})
	s.viewer = NewViewer(s.nc, "", "OUTBOX")
	var err error
	s.js, err = jetstream.New(s.nc)
	s.check(err)
	s.tap, err = s.nc.SubscribeSync("$JS.API.STREAM.MSG.GET.OUTBOX")
	s.check(err)
	s.createStream()
	s.configure(jetstream.ConsumerConfig{FilterSubjects: filters})
	return s
}

func (s *backlogScene) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *backlogScene) createStream() {
	s.t.Helper()
	_, err := s.js.CreateStream(s.t.Context(), jetstream.StreamConfig{Name: "OUTBOX", Subjects: []string{"rare", "busy", "other"}})
	s.check(err)
	s.subjects = nil
}

func (s *backlogScene) stream() jetstream.Stream {
	s.t.Helper()
	stream, err := s.js.Stream(s.t.Context(), "OUTBOX")
	s.check(err)
	return stream
}

// configure creates or changes the consumer.
func (s *backlogScene) configure(c jetstream.ConsumerConfig) {
	s.t.Helper()
	c.Durable = "billing"
	var err error
	s.consumer, err = s.js.CreateOrUpdateConsumer(s.t.Context(), "OUTBOX", c)
	s.check(err)
}

// publish stores messages whose aggregates are their sequences, and returns the first sequence.
func (s *backlogScene) publish(subject string, count int) (first int) {
	s.t.Helper()
	first = len(s.subjects) + 1
	for range count {
		s.subjects = append(s.subjects, subject)
		m := nats.NewMsg(subject)
		m.Header.Set(outbox.HeaderAggregateID, strconv.Itoa(len(s.subjects)))
		_, err := s.js.PublishMsg(s.t.Context(), m)
		s.check(err)
	}
	return first
}

func (s *backlogScene) ack() {
	s.t.Helper()
	m, err := s.consumer.Next()
	s.check(err)
	s.check(m.DoubleAck(s.t.Context()))
}

// expect looks at the stream once the consumer has this backlog, and checks its oldest message; 0 stands for none.
func (s *backlogScene) expect(behind, oldest int) {
	s.t.Helper()
	s.awaitBacklog(behind)
	view, err := s.viewer.Look(s.t.Context(), 0)
	s.check(err)
	s.check(view.Unknown)
	s.expectOldest(view.Consumers[0], oldest)
}

func (s *backlogScene) awaitBacklog(behind int) {
	s.t.Helper()
	sandbox.WaitFor(s.t, sandbox.Patience, "the consumer counts its backlog", func() (bool, error) {
		info, err := s.consumer.Info(s.t.Context())
		return err == nil && int(info.NumPending)+info.NumAckPending == behind, err
	})
}

func (s *backlogScene) expectOldest(c Consumer, oldest int) {
	s.t.Helper()
	_, aggregate := c.Oldest()
	got, _ := strconv.Atoi(aggregate)
	if got != oldest || c.Since.IsZero() != (oldest == 0) {
		s.t.Fatalf("the oldest message is %d, of %s; want %d", got, c.Since, oldest)
	}
}

// idle adds messages of another service, and then looks twice, as a relay does while the consumer has no backlog.
func (s *backlogScene) idle(messages int) {
	s.t.Helper()
	s.publish("other", messages)
	s.expect(0, 0)
	s.expect(0, 0)
}

// requests returns the requests for a message that the server has got since the last call.
func (s *backlogScene) requests() (all []query) {
	s.t.Helper()
	s.check(s.nc.Flush())
	count, _, err := s.tap.Pending()
	s.check(err)
	for range count {
		request, err := s.tap.NextMsg(sandbox.Patience)
		s.check(err)
		var q query
		s.check(json.Unmarshal(request.Data, &q))
		all = append(all, q)
	}
	return all
}

// passed returns how many messages the server has had to pass for those requests. No message may have been published
// since the first of them.
func (s *backlogScene) passed() (messages int) {
	s.t.Helper()
	answered := map[query]bool{} // on a busy machine, a request is repeated before its answer arrives
	for _, q := range s.requests() {
		if q.Next == "" || answered[q] {
			continue
		}
		answered[q] = true
		for _, subject := range s.subjects[min(int(q.Seq)-1, len(s.subjects)):] {
			if Covered([]string{q.Next}, subject) {
				break
			}
			messages++
		}
	}
	return messages
}

func TestSearchBeginsWhereTheConsumerHadNoBacklog(t *testing.T) {
	t.Parallel()
	s := newBacklogScene(t, "rare")
	s.publish("rare", 1)
	s.ack()
	s.idle(1000)
	s.publish("other", 10)
	slow := s.publish("rare", 1)
	for look, want := range []int{10, 0, 0} {
		s.expect(1, slow)
		if got := s.passed(); got != want {
			t.Errorf("in look %d the server has passed %d messages, want %d", look+1, got, want)
		}
	}
}

// The consumer never catches up, and acks a message after each third look.
func TestNoStretchIsSearchedTwice(t *testing.T) {
	t.Parallel()
	for _, filters := range [][]string{{"busy"}, {"busy", "rare"}} {
		t.Run(strings.Join(filters, " and "), func(t *testing.T) {
			t.Parallel()
			s := newBacklogScene(t, filters...)
			var waiting []int
			passed := 0
			for range 10 {
				s.publish("other", 100)
				waiting = append(waiting, s.publish("busy", 1))
				for range 3 {
					s.expect(len(waiting), waiting[0])
					passed += s.passed()
				}
				if len(waiting) > 2 {
					s.ack()
					waiting = waiting[1:]
				}
			}
			if most := len(filters) * len(s.subjects); passed == 0 || passed > most {
				t.Errorf("the server has passed %d messages, want at most %d", passed, most)
			}
			t.Logf("the server has passed %d messages", passed)
		})
	}
}

func TestOldestFollowsEachChange(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(s *backlogScene){
		"the message is deleted": func(s *backlogScene) {
			first := s.publish("rare", 2)
			s.expect(2, first)
			s.check(s.stream().DeleteMsg(s.t.Context(), uint64(first)))
			s.expect(1, first+1)
		},
		"the message leaves the stream's beginning": func(s *backlogScene) {
			first := s.publish("rare", 2)
			s.expect(2, first)
			s.check(s.stream().Purge(s.t.Context(), jetstream.WithPurgeKeep(1)))
			s.expect(1, first+1)
		},
		"the filter gains a subject": func(s *backlogScene) {
			s.configure(jetstream.ConsumerConfig{FilterSubjects: []string{"rare", "busy"}})
			s.publish("rare", 1)
			s.expect(2, 2)
		},
		"the consumer is recreated": func(s *backlogScene) {
			s.check(s.js.DeleteConsumer(s.t.Context(), "OUTBOX", "billing"))
			s.configure(jetstream.ConsumerConfig{FilterSubjects: []string{"rare"}})
			s.publish("rare", 1)
			s.expect(2, 1)
		},
		"the consumer is reset": func(s *backlogScene) {
			_, err := s.js.ResetConsumerToSequence(s.t.Context(), "OUTBOX", "billing", 1)
			s.check(err)
			s.publish("rare", 1)
			s.expect(2, 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newBacklogScene(t, "rare")
			s.publish("rare", 1)
			s.publish("busy", 1)
			s.ack()
			s.idle(20)
			change(s)
		})
	}
}

// The consumer is as before, with the same ack floor, but the stream has other messages at the known sequences.
func TestOldestAfterTheStreamHasGoneBack(t *testing.T) {
	t.Parallel()
	for name, refill := range map[string]int{"shorter": 5, "as long": 20, "longer": 30} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newBacklogScene(t, "rare")
			s.publish("other", 19)
			s.expect(1, s.publish("rare", 1))
			s.check(s.js.DeleteStream(t.Context(), "OUTBOX"))
			s.createStream()
			s.configure(jetstream.ConsumerConfig{FilterSubjects: []string{"rare"}})
			s.publish("rare", refill)
			s.keepTerms()
			s.expect(refill, 1)
		})
	}
}

// keepTerms hides from the viewer that the consumer was recreated, which it is not if NATS merely goes back.
func (s *backlogScene) keepTerms() {
	s.t.Helper()
	r := s.reader()
	s.viewer.searches.byConsumer["billing"].terms = newSearch(s.listed(r), r.Stream).terms
}

// reader returns a reader with the stream's present state.
func (s *backlogScene) reader() *Reader {
	s.t.Helper()
	state, err := Inspect(s.t.Context(), s.nc, "", "OUTBOX")
	s.check(err)
	return &Reader{Conn: s.nc, Stream: state}
}

func (s *backlogScene) listed(r *Reader) *Consumer {
	s.t.Helper()
	all, err := r.ListConsumers(s.t.Context())
	s.check(err)
	return &all[0]
}

func TestWhenASearchContinues(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		change    func(*consumerInfo)
		continues bool
	}{
		"it has acked":                  {func(i *consumerInfo) { i.AckFloor.Sequence++ }, true},
		"another server answers for it": {func(i *consumerInfo) { i.Created = i.Created.Add(time.Millisecond) }, true},
		"it was recreated":              {func(i *consumerInfo) { i.Created = i.Created.Add(time.Second) }, false},
		"at once, with another start":   {func(i *consumerInfo) { i.Config.DeliverPolicy = "new" }, false},
	} {
		info := consumerInfo{Created: time.Unix(1000, 0)}
		earlier := newSearch(&Consumer{info: info}, State{})
		test.change(&info)
		if got := newSearch(&Consumer{info: info}, State{}).follows(earlier); got != test.continues {
			t.Errorf("%s: %t", name, got)
		}
	}
}

func TestMessageArrivesAfterTheStreamWasInspected(t *testing.T) {
	t.Parallel()
	s := newBacklogScene(t, "rare")
	s.idle(5)
	before := s.reader()
	s.publish("other", 5)
	late := s.publish("rare", 1)
	s.awaitBacklog(1)
	all, err := s.viewer.searches.Consumers(t.Context(), before)
	s.check(err)
	s.expectOldest(all[0], late)
	s.publish("rare", 1)
	s.expect(2, late)
}

// The consumer's answer is older than the stream's, as from a follower.
func TestConsumerLearnsLateOfAMessage(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ staleLooks, laterMessages int }{
		"for one look, and another message follows": {1, 1},
		"for several looks":                         {3, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newBacklogScene(t, "rare")
			s.idle(5)
			stale := s.listed(s.reader())
			missed := s.publish("rare", 1)
			for range test.staleLooks {
				s.check(s.viewer.searches.complete(t.Context(), s.reader(), stale, map[streamEnd]bool{}))
			}
			s.publish("rare", test.laterMessages)
			s.expect(1+test.laterMessages, missed)
		})
	}
}

func TestSearchesForgetADeletedConsumer(t *testing.T) {
	t.Parallel()
	s := newBacklogScene(t, "rare")
	s.idle(1)
	s.check(s.js.DeleteConsumer(t.Context(), "OUTBOX", "billing"))
	_, err := s.viewer.Look(t.Context(), 0)
	s.check(err)
	if kept := s.viewer.searches.byConsumer; len(kept) > 0 {
		t.Errorf("the viewer still has %v", kept)
	}
}

// A proxy withholds the search, as if the server were still at work when the look runs out of time.
func TestSearchThatOutlastsItsRequestPauses(t *testing.T) {
	t.Parallel()
	s := newBacklogScene(t, "rare")
	for range 20 {
		_, err := s.js.Publish(t.Context(), "other", make([]byte, 1_000_000))
		s.check(err)
		s.subjects = append(s.subjects, "other")
	}
	oldest := s.publish("rare", 2)
	s.awaitBacklog(2)

	proxy, err := sandbox.StartProxy(t.Context(), s.server.Addr().String())
	s.check(err)
	t.Cleanup(func() { _ = proxy.Close() })
	var searches atomic.Int64
	proxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if !m.ToServer || !bytes.Contains(m.Body, []byte(`{"seq":1,"next_by_subj"`)) {
			return sandbox.Forward
		}
		searches.Add(1)
		return sandbox.Drop
	})
	r := s.reader()
	r.Conn = dial(t, ConnConfig{URL: proxy.Addr()})
	consumer := s.listed(r)
	s.viewer.searches.keepOnly(nil)
	const tries = 2
	for range tries {
		ctx, cancel := context.WithTimeout(t.Context(), askEvery*3/2) // long enough for a repetition
		err := s.viewer.searches.complete(ctx, r, consumer, map[streamEnd]bool{})
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("a look without an answer: %v", err)
		}
	}
	// An ack on another filter moves the cursor a little, which must not end the pause.
	s.viewer.searches.byConsumer["billing"].cursors["rare"].skipThrough(1)
	// Any other message would give too short a wait, and so end an alert.
	if all, err := s.viewer.searches.Consumers(t.Context(), r); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("during the pause: %v, %v", all, err)
	}
	if got := searches.Load(); got != tries {
		t.Errorf("the server was asked %d times for the search, want %d", got, tries)
	}

	s.ack() // the floor passes the stretch, which ends the pause
	s.expect(1, oldest+1)
}

// A work queue or an interest stream has usually removed the last message of one look by the next.
func TestSearchOutlastsTheRemovalOfTheStreamsEnd(t *testing.T) {
	t.Parallel()
	s := newBacklogScene(t, "rare")
	s.publish("other", 50)
	slow := s.publish("rare", 1)
	end := s.publish("other", 1)
	s.expect(1, slow)
	s.requests()
	s.check(s.stream().DeleteMsg(t.Context(), uint64(end)))
	s.publish("other", 1)
	s.expect(1, slow)
	if got := s.passed(); got != 0 {
		t.Errorf("the server has passed %d messages again", got)
	}
}

// Across a leaf node, a request with a filter is a consumer with that filter, whose backlog the server counts.
func TestFoundMessageIsReadAgainWithoutAFilter(t *testing.T) {
	t.Parallel()
	s := newBacklogScene(t, "rare")
	slow := s.publish("rare", 1)
	s.expect(1, slow)
	s.requests()
	s.expect(1, slow)
	for _, q := range s.requests() {
		if q.Next != "" {
			t.Errorf("the second look has asked %+v", q)
		}
	}
}
