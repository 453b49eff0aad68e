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

	"github.com/relay/relay/internal/sandbox"
)

const readyText = "the consumer is ready"

// openUndeployed returns a consumerWorld whose service has not created its JetStream consumer yet.
func openUndeployed(t *testing.T) *consumerWorld {
	t.Helper()
	m := openConsumerWorld(t)
	m.must(m.stream.DeleteConsumer(t.Context(), m.name))
	return m
}

// publishOn stores an event whose id is its subject, after the stream's token, and its place in the stream, as in "a/1".
func (m *consumerWorld) publishOn(subject, aggregate string) {
	m.t.Helper()
	msg := m.message(fmt.Sprint(subject, "/", m.count()+1), aggregate, 0)
	msg.Subject = m.name + "." + subject
	_, err := m.js.PublishMsg(m.t.Context(), msg)
	m.must(err)
}

// handlers returns a handler for each key, after the stream's token. Its effect is the event's id and the key, as in "a/1=a".
func (m *consumerWorld) handlers(keys ...string) Handlers {
	all := Handlers{}
	for _, key := range keys {
		all[m.name+"."+key] = func(ctx context.Context, tx pgx.Tx, msg Message) error {
			msg.ID += "=" + key
			return effect(ctx, tx, msg)
		}
	}
	return all
}

// deploy returns a replica that is ready.
func (m *consumerWorld) deploy(s Service) *running {
	m.t.Helper()
	r := m.serve(s)
	r.log.wait(m.t, readyText)
	return r
}

// expectEffects waits for so many effects, and compares them in their order.
func (m *consumerWorld) expectEffects(want ...string) {
	m.t.Helper()
	m.until(fmt.Sprint(`SELECT count(*) >= `, len(want), ` FROM effects`))
	if got := m.effects(""); !slices.Equal(got, want) {
		m.t.Fatalf("the effects are %v, want %v", got, want)
	}
}

// refused returns the error with which Serve ends by itself.
func (m *consumerWorld) refused(s Service) error {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.consumerContext(), limit)
	defer cancel()
	s.Config.Log = sandbox.Logger(m.t)
	err := Serve(ctx, m.service(s))
	if err == nil {
		m.t.Fatal("Serve has started")
	}
	if _, found := m.stream.Consumer(m.t.Context(), m.name); !errors.Is(found, jetstream.ErrConsumerNotFound) {
		m.t.Errorf("a service that was refused has left a consumer: %v", found)
	}
	return err
}

func TestHandlersAreRefused(t *testing.T) {
	t.Parallel()
	one := Handlers{"a": effect}
	batch := func(context.Context, pgx.Tx, []Message) error { return nil }
	for _, c := range []struct {
		service Service
		want    string
	}{
		{Service{Handlers: Handlers{}}, "want Handlers"},
		{Service{Handlers: one, Subjects: []string{"a"}}, "Handlers replaces"},
		{Service{Handlers: one, Handle: effect}, "Handlers replaces"},
		{Service{Handlers: one, Config: Config{Handle: effect}}, "Handlers replaces"},
		{Service{Handlers: one, Config: Config{HandleBatch: batch}}, "Handlers replaces"},
		{Service{Handlers: Handlers{"": effect}}, "a key of Handlers is empty"},
		{Service{Handlers: Handlers{"a": nil}}, `the handler of "a" is nil`},
		{Service{Handlers: Handlers{"a.>": effect, "a.b": effect, "b": effect}}, `"a.>" and "a.b" of Handlers overlap`},
		{Service{Handlers: Handlers{"a.*.c": effect, "a.b.*": effect}}, "overlap"},
		{Service{Handlers: Handlers{"a.{partition:2}.{topic}": effect, "a.{partition:2}.b": effect}}, "overlap"},
		{Service{Handlers: Handlers{"a.{partition:2}.b": effect, "a.{partition:3}.c": effect}}, "numbers of partitions"},
	} {
		s := c.service
		s.Name, s.NATSURL, s.DatabaseURL = "shipping", "not a URL[", "not a URL[" // nothing connects
		if err := Serve(t.Context(), s); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("want %q: %v", c.want, err)
		}
	}
}

// The replica that has the pin keeps the events of an added subject for its successor, with all that follow in their aggregate.
func TestHandlersInARollout(t *testing.T) {
	t.Parallel()
	for name, cfg := range map[string]Config{"plain": {}, "in batches": {Batch: 10}, "with Hold": {Hold: true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name != "plain" {
				sandbox.Raced(t)
			}
			m := openUndeployed(t)
			old := m.deploy(Service{Handlers: m.handlers("a.*"), Config: cfg})
			m.publishOn("a.x", "order")
			m.expectEffects("a.x/1=a.*")
			m.deploy(Service{Handlers: m.handlers("a.*", "b"), Config: cfg})
			m.publishOn("b", "order")
			m.publishOn("a.y", "order")
			old.log.wait(t, "no handler")
			m.must(old.stop())
			m.expectEffects("a.x/1=a.*", "b/2=b", "a.y/3=a.*")
			m.untilRows("inbox_dead", 0)
		})
	}
}

func TestHandlersAfterARollback(t *testing.T) {
	t.Parallel()
	for name, partition := range map[string][2]string{"one consumer": {}, "partitions": {"{partition:2}.", "1."}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.Raced(t)
			m := openUndeployed(t)
			key, subject := partition[0], partition[1]
			newer := Service{Handlers: m.handlers(key+"a", key+"b")}
			m.must(m.deploy(newer).stop())
			old := m.deploy(Service{Handlers: m.handlers(key + "a")})
			m.publishOn(subject+"b", "order")
			m.publishOn(subject+"a", "order")
			m.expectEffects(subject + "a/2=" + key + "a")
			m.until(`SELECT attempts = 1 AND reason LIKE '%relay inbox retry%nats consumer edit%' FROM inbox_dead`)
			m.must(old.stop())

			m.must(AskRetry(t.Context(), m.pool, m.name, subject+"b/1"))
			m.deploy(newer)
			m.expectEffects(subject+"a/2="+key+"a", subject+"b/1="+key+"b")
		})
	}
}

// The newer replica has added its subject and is gone. Its events use up MaxAckPending, but only until one has used up
// its attempts.
func TestHandlersAfterAnAbortedRollout(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	const window, attempts, foreign = 4, 3, 40
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.FilterSubject, c.MaxAckPending = c.Durable+".a", window })
	m.must(m.deploy(Service{Handlers: m.handlers("a", "removed")}).stop())
	old := m.deploy(Service{Handlers: m.handlers("a"), Config: Config{Attempts: attempts}})
	m.publishOn("removed", "") // its dead letter says nothing about the next rollout
	m.untilRows("inbox_dead", 1)
	m.must(m.deploy(Service{Handlers: m.handlers("a", "b")}).stop())
	for range foreign {
		m.publishOn("b", "")
	}
	m.publishOn("a", "")
	m.expectEffects(fmt.Sprint("a/", foreign+2, "=a"))
	m.untilRows("inbox_dead", foreign+1)
	m.until(fmt.Sprint(`SELECT max(attempts) = `, attempts, ` AND count(*) FILTER (WHERE attempts > 1) <= `, window, ` FROM inbox_dead`))
	if lines := old.log.count("no handler"); lines >= foreign/2 {
		t.Errorf("the log has %d lines about %d events without a handler", lines, foreign)
	}
}

func TestSubjectsWarnOfOtherEvents(t *testing.T) {
	t.Parallel()
	inBatches := func(ctx context.Context, tx pgx.Tx, batch []Message) (err error) {
		for _, msg := range batch {
			err = errors.Join(err, effect(ctx, tx, msg))
		}
		return err
	}
	for name, cfg := range map[string]Config{"Handle": {}, "HandleBatch": {HandleBatch: inBatches}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.Raced(t)
			m := openConsumerWorld(t) // its consumer has no filter
			r := m.deploy(Service{Subjects: []string{m.name + ".a.*"}, Config: cfg})
			for _, subject := range []string{"a.x", "b", "c"} {
				m.publishOn(subject, "order")
			}
			m.expectEffects("a.x/1", "b/2", "c/3")
			if log := r.log.String(); strings.Count(log, "outside Subjects") != 1 || !strings.Contains(log, "event_id=b/2") {
				t.Error("want one warning, about the first event outside Subjects")
			}
		})
	}
}

func TestServeChecksItsSubjects(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openUndeployed(t)
	m.publishOn("a", "order")
	err := m.refused(Service{Handlers: Handlers{"a": effect, "b": effect}})
	if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), m.name+".>") {
		t.Errorf("Serve returns %v", err)
	}

	some := m.handlers("a")
	some["b"] = effect
	m.deploy(Service{Handlers: some}).log.wait(t, `no events for them" consumer=`+m.name+" subjects=[b]")
	m.expectEffects("a/1=a")

	released := openUndeployed(t)
	released.deploy(Service{Subjects: []string{"a"}}).log.wait(t, "the stream cannot have these subjects")
}

// These are the manual's steps: the corrected service starts without its JetStream consumer.
func TestServeFetchesWhatAMisspeltSubjectHasSkipped(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openUndeployed(t)
	misspelt := m.deploy(Service{Handlers: m.handlers("plcaed", "paid")})
	m.publishOn("placed", "order")
	m.publishOn("paid", "order")
	m.expectEffects("paid/2=paid")
	m.must(misspelt.stop())

	m.must(m.stream.DeleteConsumer(t.Context(), m.name))
	m.deploy(Service{Handlers: m.handlers("placed", "paid")})
	m.settled()
	m.expectEffects("paid/2=paid", "placed/1=placed")
}

// A correction that is deployed with Hold keeps new events behind the dead letters of the bad release.
func TestHoldLeadsBackFromABadRelease(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openUndeployed(t)
	bad := m.deploy(Service{Handlers: Handlers{m.name + ".a": failing(set())}, Config: Config{Attempts: 1}})
	m.publishOn("a", "order")
	m.publishOn("a", "order")
	m.untilRows("inbox_dead", 2)
	m.must(bad.stop())

	m.deploy(Service{Handlers: Handlers{m.name + ".a": effect}, Config: Config{Hold: true}})
	m.publishOn("a", "order")
	m.untilRows("inbox_held", 1)
	_, err := AskRetryAll(t.Context(), m.pool, m.name, nil)
	m.must(err)
	m.expectEffects("a/1", "a/2", "a/3")
}

// A service keeps ids for 2 h, and then the stream's max age is raised to 3 h, or removed. The least safe age is the max age
// and a minute. A deployed service warns, consumes, and keeps an id of 150 minutes; a first deployment is refused.
func TestServeWithATooLowPruneOlderThan(t *testing.T) {
	t.Parallel()
	for want, maxAge := range map[string]time.Duration{"PruneOlderThan must be at least 3h1m0s": 3 * time.Hour, "without a max age": 0} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			sandbox.Raced(t)
			m := openUndeployed(t)
			s := Service{PruneOlderThan: 2 * time.Hour}
			first := m.deploy(s)
			m.until(`SELECT pruned_before IS NOT NULL FROM inbox_horizons`) // so the next start has no prune due
			m.must(first.stop())
			raised := m.stream.CachedInfo().Config
			raised.MaxAge = maxAge
			_, err := m.js.UpdateStream(t.Context(), raised)
			m.must(err)
			m.exec(`INSERT INTO processed_events (consumer, event_id, processed_at) VALUES ($1, 'old', now() - interval '150 minutes')`, m.name)

			next := m.deploy(s)
			next.log.wait(t, want)
			m.publishMany(1, 1)
			m.expect(1, 1)
			m.untilRows("processed_events", 2) // the old id, and the new event's
			m.must(next.stop())

			m.must(m.stream.DeleteConsumer(t.Context(), m.name))
			err = m.refused(s)
			if !errors.Is(err, ErrTooYoung) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error()+next.log.String(), "NoReplay") {
				t.Errorf("a first deployment: %v", err)
			}
		})
	}
}
