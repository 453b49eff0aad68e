package inbox

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

const pruneWaits = "pruning waits"

// A repair has stored a copy while the service was down, and the copy's id is due when the service starts. The copy is
// delivered at once, but waits behind a slow event. A second replica, which stands by or shares the partitions, must
// not prune either.
func TestServePrunesAfterTheAcksOfItsBacklog(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ filter, subject string }{
		"one consumer":       {".x", ".x"},
		"the last partition": {".{partition:2}.x", ".1.x"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := openUndeployed(t)
			m.oldClaims("copy", "old")
			for _, id := range []string{"slow", "copy"} {
				msg := m.message(id, "a", 0)
				msg.Subject = m.name + c.subject
				m.publishRepaired(msg)
			}
			slow, finishSlow := context.WithCancel(t.Context())
			defer finishSlow()
			s := Service{Subjects: []string{m.name + c.filter}, PruneOlderThan: 2 * time.Hour}
			s.Handle = func(ctx context.Context, tx pgx.Tx, msg Message) error {
				<-slow.Done()
				return effect(ctx, tx, msg)
			}
			for range 2 {
				log := m.serve(s).log
				sandbox.WaitFor(t, limit, "the replica waits or prunes", func() (bool, error) {
					return log.count(pruneWaits)+log.count("pruned processed_events") > 0, nil
				})
				if got := m.idsIn(Table); got != "copy old" {
					t.Fatalf("before the acks, the ids are %q", got)
				}
			}
			finishSlow()
			m.untilRows(Table+` WHERE event_id = 'old'`, 0)
			m.expectYoung("copy slow")
			m.expectOnce("slow")
		})
	}
}

// The ack floor of these consumers never reaches the stream's last message.
func TestServePrunesWithoutABacklog(t *testing.T) {
	t.Parallel()
	for name, messages := range map[string]int{"an empty stream": 0, "a filter that matches nothing": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := openUndeployed(t)
			m.oldClaims("old")
			m.publishMany(messages, 1)
			m.serve(Service{Subjects: []string{m.name + ".rare"}, PruneOlderThan: 2 * time.Hour})
			m.untilRows(Table, 0)
		})
	}
}

// An id that falls due during the wait may have a copy that the prune has not waited for.
func TestPruneKeepsWhatFallsDueDuringItsWait(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.oldClaims("old")
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	waitedFor := answering{info: func() (*jetstream.ConsumerInfo, error) {
		m.exec(`INSERT INTO processed_events VALUES ($1, 'due since', now() - interval '2 hours' + interval '1 second')`, m.name)
		m.until(`SELECT processed_at < now() - interval '2 hours' FROM processed_events WHERE event_id = 'due since'`)
		return &jetstream.ConsumerInfo{}, nil
	}}
	cfg := PruneConfig{DB: m.pool, Name: m.name, Stream: m.stream, Consumer: consumer, OlderThan: 2 * time.Hour}
	_, err = pruner{PruneConfig: cfg, consumers: []jetstream.Consumer{waitedFor}}.pruneIfDue(t.Context(), alwaysDue)
	if kept := m.idsIn(Table); kept != "due since" || err != nil {
		t.Errorf("%q are kept: %v", kept, err)
	}
}

// endingAt is a stream with a last sequence.
type endingAt struct {
	jetstream.Stream
	last uint64
}

func (s *endingAt) Info(context.Context, ...jetstream.StreamInfoOpt) (*jetstream.StreamInfo, error) {
	return &jetstream.StreamInfo{State: jetstream.StreamState{LastSeq: s.last}}, nil
}

func TestWaitForTheBacklogOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		back := time.Now().Add(time.Minute)
		consumer := answering{info: func() (*jetstream.ConsumerInfo, error) {
			if time.Now().Before(back) {
				return nil, nats.ErrNoResponders
			}
			return &jetstream.ConsumerInfo{}, nil
		}}
		p := pruner{PruneConfig: PruneConfig{Stream: &endingAt{last: 9}}, consumers: []jetstream.Consumer{consumer}, log: sandbox.Logger(t)}
		if err := p.awaitBacklog(t.Context(), 9); err != nil || time.Now().Before(back) {
			t.Errorf("the wait ends %s before NATS is back: %v", time.Until(back), err)
		}
	})
}

// All nine messages are delivered, and the fifth hangs. After two and a half hours, something ends the wait.
func TestLongWaitForTheBacklog(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		floor, last uint64
		fails       bool
	}{
		"the acks come":           {floor: 9, last: 12},
		"the stream is recreated": {floor: 0, last: 3, fails: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			const hang = 150 * time.Minute
			began := time.Now()
			stream := &endingAt{last: 9}
			consumer := answering{info: func() (*jetstream.ConsumerInfo, error) {
				info := &jetstream.ConsumerInfo{Name: "shipping", NumAckPending: 1}
				info.Delivered.Stream = 9
				info.AckFloor.Stream = 4
				if time.Since(began) >= hang {
					info.AckFloor.Stream = c.floor
					stream.last = c.last
				}
				return info, nil
			}}
			log := &logBuffer{}
			p := pruner{PruneConfig: PruneConfig{Stream: stream}, consumers: []jetstream.Consumer{consumer}, log: log.logger()}
			err := p.awaitBacklog(t.Context(), 9)
			if waited := time.Since(began); (err != nil) != c.fails || waited < hang || waited > hang+3*backlogMaxPause {
				t.Errorf("%s: the wait ends after %s: %v", name, waited, err)
			}
			if log.count("level=INFO") != 1 || log.count("level=WARN") != 2 || log.count("durable=shipping") != 3 {
				t.Errorf("%s: want a line at first, and a warning each hour:\n%s", name, log)
			}
		})
	}
}
