package test

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/pcgroups"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

const (
	groupName       = "shipping"
	groupAggregates = 40
	groupEvents     = 50 // of each aggregate
)

// group notes what the members of a consumer group get.
type group struct {
	t *testing.T
	w *harness.World

	mu      sync.Mutex
	next    [groupAggregates]int // the number of the next event of each aggregate
	handled map[string]int       // events, by instance
	again   int                  // events that came once more
}

func (g *group) note(instance string, m jetstream.Msg) (handled int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	aggregate, err := strconv.Atoi(m.Headers().Get("Relay-Aggregate-Id"))
	n, err2 := strconv.Atoi(m.Headers().Get("Relay-Sequence"))
	if err != nil || err2 != nil || m.Headers().Get(jetstream.MsgIDHeader) == "" ||
		!strings.HasPrefix(m.Subject(), g.w.Subject(strconv.Itoa(aggregate)+".order.")) {
		g.t.Errorf("a message on %s with %v", m.Subject(), m.Headers())
		return 0
	}
	switch next := &g.next[aggregate]; {
	case n == *next:
		*next++
	case n < *next:
		g.again++
	default:
		g.t.Errorf("%s got event %d of aggregate %d before event %d", instance, n, aggregate, *next)
	}
	g.handled[instance]++
	return g.handled[instance]
}

func (g *group) done() (bool, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	missing := 0
	for _, n := range g.next {
		missing += groupEvents - n
	}
	return missing == 0, fmt.Errorf("%d events are missing; handled: %v", missing, g.handled)
}

// join starts an instance of a member. It dies at its event number last, without an ack; 0: it does not die.
func (g *group) join(member, instance string, last int) (died <-chan struct{}) {
	g.t.Helper()
	nc, err := nats.Connect(g.w.NC.ConnectedUrl())
	if err != nil {
		g.t.Fatal(err)
	}
	js, err := jetstream.New(nc)
	if err != nil {
		g.t.Fatal(err)
	}
	dead := make(chan struct{})
	in, err := pcgroups.ElasticConsume(g.t.Context(), js, g.w.StreamName, groupName, member, func(m jetstream.Msg) {
		if nc.IsClosed() {
			return
		}
		if g.note(instance, m) == last {
			nc.Close()
			close(dead)
			return
		}
		_ = m.DoubleAck(g.t.Context()) // without it the message comes again
	}, jetstream.ConsumerConfig{AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 1, AckWait: 2 * time.Second})
	if err != nil {
		g.t.Fatal(err)
	}
	g.t.Cleanup(func() {
		in.Stop()
		if err := <-in.Done(); err != nil {
			g.t.Logf("%s: %v", instance, err)
		}
		nc.Close()
	})
	return dead
}

// Three members share the events by aggregate, and one of them dies with an event in work. Another instance of the same
// member takes over, or the others do once the member is dropped. Nobody gets an event before the earlier ones of its
// aggregate, and none is lost.
func TestConsumerGroupKeepsOrder(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, successor := range []string{"another instance", "the other members"} {
		t.Run(successor, func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{})
			g := &group{t: t, w: w, handled: map[string]int{}}
			relay := w.Start("--subject=" + w.Subject("{aggregate_id}.{topic}"))
			byAggregate := []pcgroups.PartitioningFilter{{Filter: w.Subject("*.>"), PartitioningWildcards: []int{1}}}
			if _, err := pcgroups.CreateElastic(t.Context(), w.JS, w.StreamName, groupName, 12, byAggregate, 0, 0); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = pcgroups.DeleteElastic(t.Context(), w.JS, w.StreamName, groupName) })
			if _, err := pcgroups.AddMembers(t.Context(), w.JS, w.StreamName, groupName, []string{"a", "b", "c"}); err != nil {
				t.Fatal(err)
			}
			g.join("a", "a", 0)
			g.join("b", "b", 0)
			died := g.join("c", "c", 100)
			w.Exec(`INSERT INTO outbox (topic, payload, aggregate_id, sequence)
				SELECT 'order.step' || i / $1::int % 3, '{}', i % $1::int, i / $1::int
				FROM generate_series(0, $1::int * $2::int - 1) i`, groupAggregates, groupEvents)
			<-died
			if successor == "another instance" {
				g.join("c", "c again", 0)
			} else if _, err := pcgroups.DeleteMembers(t.Context(), w.JS, w.StreamName, groupName, []string{"c"}); err != nil {
				t.Fatal(err)
			}
			sandbox.WaitFor(t, harness.Limit, "all events are handled", g.done)
			g.mu.Lock()
			t.Logf("handled: %v, %d of them again", g.handled, g.again)
			g.mu.Unlock()
			stopped(t, relay)
		})
	}
}
