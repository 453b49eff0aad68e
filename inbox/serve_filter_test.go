package inbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxrow"
)

// JetStream skips the events that a filter leaves out for good. So whatever the consumer has, and whatever its creator
// has deferred, the filter afterwards has those subjects and the replica's own.
func TestFilterOfAnExistingConsumer(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	for name, c := range map[string]struct{ has, deferred, wanted, want string }{
		"one more":             {has: "*.a", wanted: "*.b", want: "*.a *.b"},
		"as many, but another": {has: "*.a *.b", wanted: "*.a *.c", want: "*.a *.b *.c"},
		"a wider one":          {has: "*.a.x", wanted: "*.a.*", want: "*.a.*"},
		"a narrower one":       {has: "*.a.*", wanted: "*.a.x", want: "*.a.*"},
		"it has all":           {wanted: "*.a"},
		"all are wanted":       {has: "*.a *.b"},
		"deferred, one more":   {deferred: "*.a *.b", wanted: "*.c", want: "*.a *.b *.c"},
		"deferred, all wanted": {deferred: "*.a *.b"},
		"deferred, and edited": {has: "*.c", deferred: "*.a *.b", wanted: "*.a", want: "*.a *.c"},
	} {
		m.deleteConsumers()
		existing := withFilter(ConsumerConfig(m.name), strings.Fields(c.has))
		existing.Metadata = map[string]string{filterPendingKey: c.deferred}
		_, err := m.stream.CreateConsumer(t.Context(), existing)
		m.must(err)
		wanted := withFilter(ConsumerConfig(m.name), strings.Fields(c.wanted))
		for range 2 { // the next replica finds nothing left to do
			_, err = ensureConsumer(t.Context(), m.pool, m.stream, wanted, recordedStart{}, (&logBuffer{}).logger())
			m.must(err)
			filter := slices.Sorted(slices.Values(filterOf(m.consumerConfig(m.name))))
			if got := strings.Join(filter, " "); got != c.want {
				t.Errorf("%s: the filter is %q, want %q", name, got, c.want)
			}
		}
	}
}

// Each partition defers its own subjects, and only where JetStream could begin too late.
func TestDeferredFiltersOfPartitions(t *testing.T) {
	t.Parallel()
	start := time.Now()
	s := Service{Name: "s", Subjects: []string{"{partition:2}.a", "{partition:2}.b", "{partition:2}.c"}}
	wanted, _, err := s.consumerConfigs()
	if err != nil || len(wanted) != 2 {
		t.Fatalf("%d consumers: %v", len(wanted), err)
	}
	for first, defers := range map[time.Time]bool{start.Add(-time.Hour): true, start.Add(time.Hour): false} {
		var created []jetstream.ConsumerConfig
		for _, c := range wanted {
			c.OptStartTime = &start
			created = append(created, deferFilter(c, jetstream.StreamState{Msgs: 1, FirstTime: first}))
		}
		for i, c := range created {
			filter, deferred := strings.Join(filterOf(c), " "), c.Metadata[filterPendingKey]
			if filter+deferred != fmt.Sprintf("%d.a %[1]d.b %[1]d.c", i) || (deferred != "") != defers {
				t.Errorf("partition %d has the filter %q, and defers %q", i, filter, deferred)
			}
		}
	}
}

// A consumer that is created again skips nothing after the start, and repeats nothing whose claim may be pruned.
func TestWhereARecreatedConsumerBegins(t *testing.T) {
	t.Parallel()
	start := time.Now()
	for name, c := range map[string]struct{ horizon, want time.Time }{
		"never pruned":      {time.Time{}, start},
		"pruned before":     {start.Add(-time.Hour), start},
		"within the margin": {start.Add(-pruneMargin / 2), start.Add(pruneMargin / 2)},
		"pruned since":      {start.Add(time.Hour), start.Add(time.Hour + pruneMargin)},
	} {
		got := recordedStart{inboxrow.Start{At: start}, c.horizon}.applyTo(jetstream.ConsumerConfig{})
		if got.DeliverPolicy != jetstream.DeliverByStartTimePolicy || !got.OptStartTime.Equal(c.want) {
			t.Errorf("%s: the consumer begins %s after the start", name, got.OptStartTime.Sub(start))
		}
	}
}

// Run refuses the mildest form of each setting that loses or reorders events, also in the last of its partitions.
func TestEachPartitionIsChecked(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*jetstream.ConsumerConfig){
		"one delivery": func(c *jetstream.ConsumerConfig) { c.MaxDeliver = 1 },
		"no acks":      func(c *jetstream.ConsumerConfig) { c.AckPolicy = jetstream.AckNonePolicy },
		"two in flight": func(c *jetstream.ConsumerConfig) {
			unpin(c)
			c.MaxAckPending = 2
		},
		"two in flight, on a server with pins": func(c *jetstream.ConsumerConfig) {
			unpin(c)
			c.MaxAckPending = 2
			c.Metadata = map[string]string{apiLevel: "1"}
		},
		"overflow": func(c *jetstream.ConsumerConfig) { c.PriorityPolicy = jetstream.PriorityPolicyOverflow },
		"short pin, one in flight": func(c *jetstream.ConsumerConfig) {
			c.PinnedTTL = shortestPin - 1
			c.MaxAckPending = 1
		},
	} {
		last := ConsumerConfig("last")
		change(&last)
		s := &service{Config: Config{Log: (&logBuffer{}).logger()}}
		for _, c := range []jetstream.ConsumerConfig{ConsumerConfig("first"), last} {
			info := func() (*jetstream.ConsumerInfo, error) { return &jetstream.ConsumerInfo{Config: c}, nil }
			s.Partitions = append(s.Partitions, answering{info: info})
		}
		if err := s.openSources(t.Context()); !errors.Is(err, ErrConsumer) || len(s.sources) != 1 {
			t.Errorf("%s: %d partitions are accepted: %v", name, len(s.sources), err)
		}
	}
}

// frozenStream refuses each change of a consumer.
type frozenStream struct{ jetstream.Stream }

func (frozenStream) UpdateConsumer(context.Context, jetstream.ConsumerConfig) (jetstream.Consumer, error) {
	return nil, context.DeadlineExceeded
}

// A replica that consumed without its subjects in the filter would move the consumer past their events.
func TestFailedChangeOfAFilterIsAnError(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	wanted := []jetstream.ConsumerConfig{withFilter(ConsumerConfig(m.name), []string{"*.a", "*.b"})}
	deferred := ConsumerConfig(m.name)
	deferred.Metadata = map[string]string{filterPendingKey: "*.a *.b"}
	for _, existing := range []jetstream.ConsumerConfig{deferred, withFilter(ConsumerConfig(m.name), []string{"*.a"})} {
		_, err := m.stream.UpdateConsumer(t.Context(), existing)
		m.must(err)
		_, err = ensureConsumers(t.Context(), m.pool, frozenStream{m.stream}, wanted, recordedStart{}, (&logBuffer{}).logger())
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("with the filter %q, the error is %v", filterOf(existing), err)
		}
	}
}

// Whatever Serve puts around a handler passes its error on, or the event would count as handled. That holds for an
// event outside Subjects, too.
func TestServePassesOnTheErrorOfEachKindOfHandler(t *testing.T) {
	t.Parallel()
	handle := func(context.Context, pgx.Tx, Message) error { return ErrPermanent }
	handleBatch := func(context.Context, pgx.Tx, []Message) error { return ErrPermanent }
	for name, s := range map[string]Service{
		"Handle":      {Subjects: []string{"a"}, Config: Config{Handle: handle}},
		"HandleBatch": {Subjects: []string{"a"}, Config: Config{HandleBatch: handleBatch}},
		"Handlers":    {Handlers: Handlers{"a": handle, "b.{partition:2}": handle}},
	} {
		r := &runner{service: &service{Config: s.withHandler(s.Config, (&logBuffer{}).logger())}}
		for _, subject := range []string{"a", "b.7", "b.0"} {
			err := r.call(t.Context(), nil, &delivery{Message: Message{Subject: subject}})
			if !errors.Is(err, ErrPermanent) {
				t.Errorf("%s on %s returns %v", name, subject, err)
			}
		}
	}
}
