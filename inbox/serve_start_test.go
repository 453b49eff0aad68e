package inbox

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

func onlyNew(c *jetstream.ConsumerConfig) { c.DeliverPolicy = jetstream.DeliverNewPolicy }

func effectOfBatch(ctx context.Context, tx pgx.Tx, batch []Message) error {
	for _, msg := range batch {
		if err := effect(ctx, tx, msg); err != nil {
			return err
		}
	}
	return nil
}

func (m *consumerWorld) deleteConsumers() {
	m.t.Helper()
	var names []string
	for name := range m.stream.ConsumerNames(m.t.Context()).Name() {
		names = append(names, name)
	}
	for _, name := range names {
		m.must(m.stream.DeleteConsumer(m.t.Context(), name))
	}
}

// expectEffectsOf waits until no consumer has work left, and compares the effects in any order.
func (m *consumerWorld) expectEffectsOf(want ...string) {
	m.t.Helper()
	m.until(fmt.Sprintf(`SELECT EXISTS (SELECT FROM effects WHERE event_id = '%s')`, want[len(want)-1]))
	sandbox.WaitFor(m.t, limit, "all consumers are idle", func() (bool, error) {
		idle := true
		consumers := m.stream.ListConsumers(m.t.Context())
		for info := range consumers.Info() {
			idle = idle && info.NumPending == 0 && info.NumAckPending == 0
		}
		return idle, consumers.Err()
	})
	got := slices.Sorted(slices.Values(m.effects("")))
	if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		m.t.Errorf("the effects are %v, want %v", got, want)
	}
}

// recreateTwice deploys a service without history, and has its consumers deleted twice before it catches up.
func (m *consumerWorld) recreateTwice(s Service) {
	m.t.Helper()
	m.deleteConsumers()
	m.publishOn("0.a", "")
	m.must(m.deploy(s).stop())
	m.publishOn("0.a", "")
	m.publishOn("0.b", "") // the first message ever on this subject
	m.publishOn("1.a", "")
	m.deleteConsumers()

	stalled := s
	stalled.Config.HandleBatch = nil
	stalled.Handle = failing(set())
	m.must(m.deploy(stalled).stop())
	m.deleteConsumers()

	r := m.deploy(s)
	m.publishOn("1.b", "")
	m.expectEffectsOf("0.a/2", "0.b/3", "1.a/4", "1.b/5")
	if strings.Contains(r.log.String(), "other settings") {
		m.t.Error("Serve warns of its own settings")
	}
}

func TestRecreatedConsumerBeginsAtTheStart(t *testing.T) {
	t.Parallel()
	for name, s := range map[string]Service{
		"whole stream":       {},
		"one subject":        {Subjects: []string{"*.*.*"}},
		"several subjects":   {Subjects: []string{"*.*.a", "*.*.b"}},
		"partitions":         {Subjects: []string{"*.{partition:2}.a", "*.{partition:2}.b"}},
		"a handler of batch": {Config: Config{HandleBatch: effectOfBatch}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name != "several subjects" {
				sandbox.Raced(t)
			}
			s.ConfigureConsumer = func(c *jetstream.ConsumerConfig) {
				onlyNew(c)
				quick(c)
			}
			openConsumerWorld(t).recreateTwice(s)
		})
	}
}

// A start time of the program's own meets the same fault of JetStream as a recorded one. The first replica dies between
// the creation of the consumer and the addition of its filter.
func TestStartTimeWithSeveralSubjects(t *testing.T) {
	t.Parallel()
	m := openUndeployed(t)
	m.publishOn("a", "")
	start := time.Now()
	for _, subject := range []string{"a", "other", "b", "a"} {
		m.publishOn(subject, "")
	}
	s := Service{Subjects: []string{"*.a", "*.b"}, ConfigureConsumer: func(c *jetstream.ConsumerConfig) {
		c.DeliverPolicy = jetstream.DeliverByStartTimePolicy
		c.OptStartTime = &start
	}}
	wanted, _, err := m.service(s).consumerConfigs()
	m.must(err)
	info, err := m.stream.Info(t.Context())
	m.must(err)
	_, err = m.stream.CreateConsumer(t.Context(), deferFilter(wanted[0], info.State))
	m.must(err)
	s.Subjects = s.Subjects[:1] // an older version takes the second step, and must keep the creator's subjects
	m.deploy(s)
	m.expectEffectsOf("a/2", "b/4", "a/5")
	if left := m.consumerConfig(m.name).Metadata[filterPendingKey]; left != "" {
		t.Error("the next replica would replace the filter again")
	}
}

// On 2.10 Serve first refuses the default MaxAckPending, and must leave no consumer that the corrected service would
// find.
func TestStartOnOlderServers(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for _, binary := range sandbox.NATSBinaries() {
		t.Run(filepath.Base(filepath.Dir(binary)), func(t *testing.T) {
			t.Parallel()
			server, err := sandbox.StartNATSProcess(t.Context(), sandbox.NATSConfig{Binary: binary})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { server.Close() })
			m := openConsumerWorldOn(t, server.Addr())
			m.deleteConsumers()
			s := Service{Subjects: []string{"*.*.a", "*.*.b"}, ConfigureConsumer: onlyNew}
			if strings.HasPrefix(m.nc.ConnectedServerVersion(), "2.10.") {
				if err := m.refused(s); !strings.Contains(err.Error(), "NATS 2.11") {
					t.Fatal(err)
				}
				s.ConfigureConsumer = func(c *jetstream.ConsumerConfig) {
					onlyNew(c)
					c.MaxAckPending = 1
				}
			}
			m.recreateTwice(s)
		})
	}
}

// The records of the events before the horizon are gone, so those events must not come again.
func TestRecreatedConsumerBeginsAfterTheHorizon(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openUndeployed(t)
	s := Service{ConfigureConsumer: onlyNew}
	first := m.deploy(s)
	m.publishOn("a", "")
	m.expectEffectsOf("a/1")
	m.must(first.stop())
	m.exec(`DELETE FROM processed_events WHERE consumer = $1`, m.name)
	m.exec(`UPDATE inbox_horizons SET pruned_before = now() - interval '1 minute' WHERE consumer = $1`, m.name)
	m.publishOn("a", "")
	m.deleteConsumers()
	m.deploy(s)
	m.expectEffectsOf("a/1", "a/2")
}

// A Name that takes over a JetStream consumer has no records, so it must not begin where that consumer did.
func TestNewNameGetsItsOwnStart(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openUndeployed(t)
	s := Service{ConfigureConsumer: func(c *jetstream.ConsumerConfig) {
		onlyNew(c)
		c.Durable = "durable"
	}}
	first := m.deploy(s)
	m.publishOn("a", "")
	m.expectEffectsOf("a/1")
	m.must(first.stop())

	renamed := *m
	renamed.name = "renamed"
	s.Stream = m.name
	m.must(renamed.deploy(s).stop())
	m.publishOn("a", "")
	m.deleteConsumers()
	renamed.deploy(s)
	m.expectEffectsOf("a/1", "a/2")
}

// A service that no longer asks for new messages gets what it asks for, such as the whole stream for a read model.
func TestOtherPoliciesIgnoreTheStart(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openUndeployed(t)
	m.publishOn("a", "")
	m.must(m.deploy(Service{ConfigureConsumer: onlyNew}).stop())
	m.deleteConsumers()
	m.deploy(Service{})
	m.expectEffectsOf("a/1")
}

func TestStartNeedsCurrentTables(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openUndeployed(t)
	m.oldTables()
	m.publishOn("a", "")
	r := m.deploy(Service{ConfigureConsumer: onlyNew, DatabaseURL: m.asRole("ALL ON ALL TABLES IN SCHEMA public")})
	r.log.wait(t, "start cannot be recorded")
	m.publishOn("a", "")
	m.expectEffectsOf("a/2")
}

// publishCommitted stores a numbered event of one aggregate, as relay or a repair would.
func (m *consumerWorld) publishCommitted(number int, at time.Time, repaired bool) {
	m.t.Helper()
	msg := m.message(fmt.Sprint("e", number), "a", number)
	msg.Header.Set(outbox.HeaderCommittedAt, at.Format(time.RFC3339Nano))
	if repaired {
		msg.Header.Set(outbox.HeaderRepaired, "true")
	}
	_, err := m.js.PublishMsg(m.t.Context(), msg)
	m.must(err)
}

// After a lost stream, a repair sends the history again, with new times. The service still does not get it.
func TestRepairedHistoryIsDiscarded(t *testing.T) {
	t.Parallel()
	for name, cfg := range map[string]Config{"Handle": {}, "HandleBatch": {HandleBatch: effectOfBatch}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := openUndeployed(t)
			cfg.OnGap = GapFail
			s := Service{ConfigureConsumer: onlyNew, Config: cfg}
			yesterday := time.Now().Add(-24 * time.Hour)
			first := m.deploy(s)
			m.publishCommitted(1, yesterday, true) // the stream is older than the start, so this repair is a backfill
			m.expectEffectsOf("e1")
			m.must(first.stop())

			m.must(m.js.DeleteStream(t.Context(), m.name))
			_, err := m.js.CreateStream(t.Context(), m.stream.CachedInfo().Config)
			m.must(err)
			m.publishCommitted(1, yesterday, true)
			m.publishCommitted(2, yesterday, true)
			m.publishCommitted(3, yesterday, true)
			m.publishCommitted(4, yesterday, false) // relay had not published it at the start
			m.publishCommitted(5, time.Now(), true)
			m.deploy(s)
			m.expectEffectsOf("e1", "e4", "e5")
			m.until(`SELECT array_agg(event_id ORDER BY event_id) = '{e2,e3}' FROM inbox_discarded`)
		})
	}
}

// A service that an earlier release has run gets its start late, after the commits of the events that it holds. A lost
// stream brings copies of those, and history that the service has never had.
func TestRepairedCopyLeavesItsHeldOriginal(t *testing.T) {
	t.Parallel()
	for name, cfg := range map[string]Config{"Handle": {Hold: true}, "HandleBatch": {Hold: true, HandleBatch: effectOfBatch}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name != "Handle" {
				sandbox.Raced(t)
			}
			m := openConsumerWorld(t)
			yesterday := time.Now().Add(-24 * time.Hour)
			for number := 2; number <= 4; number++ {
				m.publishCommitted(number, yesterday, false)
			}
			earlier := m.start(Config{Hold: true, Attempts: 1, Handle: failing(set(), "e2")})
			m.settled()
			m.must(earlier.stop())
			s := Service{ConfigureConsumer: onlyNew, Config: cfg}
			m.must(m.deploy(s).stop())

			m.must(m.js.DeleteStream(t.Context(), m.name))
			_, err := m.js.CreateStream(t.Context(), m.stream.CachedInfo().Config)
			m.must(err)
			for number := 1; number <= 4; number++ {
				m.publishCommitted(number, yesterday, true)
			}
			m.deploy(s)
			m.settled()
			m.must(Retry(t.Context(), m.pool, m.name, "e2", effect))
			m.untilRows(HeldTable, 0)
			if got := m.effects(""); !slices.Equal(got, []string{"e2", "e3", "e4"}) {
				t.Errorf("the effects are %q", got)
			}
			m.until(`SELECT array_agg(event_id) = '{e1}' FROM inbox_discarded`)
		})
	}
}
