package inbox

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// sharingService returns replica 5 of a service with so many partitions. JetStream's answer about each is info.
func (m *consumerWorld) sharingService(partitions int, info func() error) *service {
	s := m.idleService(Config{})
	s.replica = 5
	for i := range partitions {
		answer := func() (*jetstream.ConsumerInfo, error) { return nil, info() }
		s.Partitions = append(s.Partitions, answering{info: answer})
		s.sources = append(s.sources, source{info: &jetstream.ConsumerInfo{Stream: m.name, Name: fmt.Sprint(i)}})
	}
	return s
}

// Other replicas come and go. After each change this one does exactly the work of its rank, also work that it has given
// up before. Rank 0 includes inbox_held and the retries.
func TestWorkFollowsTheRank(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	var brokerFailures atomic.Int64 // that are still to come
	s := m.sharingService(4, func() error {
		if brokerFailures.Add(-1) >= 0 {
			return context.DeadlineExceeded
		}
		return nil
	})
	var sessions [4]atomic.Int64
	inBackground(t, func(ctx context.Context) {
		s.share(ctx, func(ctx context.Context, from source) {
			running := &sessions[from.info.Name[0]-'0']
			running.Add(1)
			<-ctx.Done()
			running.Add(-1)
		})
	})
	for i, c := range []struct {
		others   []int
		sessions string
		follows  bool
	}{
		{nil, "1111", false},
		{[]int{2}, "0101", true},
		{[]int{9}, "1010", false},
		{[]int{3, 2}, "0010", true},
		{nil, "1111", false},
	} {
		m.exec(`WITH gone AS (DELETE FROM inbox_replicas WHERE reads = $2 AND replica <> 5 AND replica <> ALL ($3))
			INSERT INTO inbox_replicas SELECT $1, unnest($3::int[]), $2, 4, now() + interval '1 day'`,
			m.name, m.name+" 0", append([]int{}, c.others...))
		sandbox.WaitFor(t, limit, fmt.Sprintf("the replica does its part: %+v", c), func() (bool, error) {
			got := ""
			for partition := range sessions {
				got += fmt.Sprint(sessions[partition].Load())
			}
			return got == c.sessions && s.follows.Load() == c.follows, nil
		})
		if !c.follows {
			m.insertHeld(m.event(i, 1))
			m.untilRows(HeldTable, 0)
		}
		if i == 0 { // a beat that fails does not end the sharing
			brokerFailures.Store(1)
		}
	}
}

// Work that falls to a replica which is gone, or which cannot reach JetStream, would stall.
func TestWhoCountsAsALiveReplica(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	for name, c := range map[string]struct {
		answer error
		want   []member
	}{
		"JetStream answers":        {nil, []member{{2, 1}, {5, 1}, {9, 3}}},
		"the partition is deleted": {jetstream.ErrConsumerNotFound, []member{{2, 1}, {5, 1}, {9, 3}}},
		"JetStream is silent":      {context.DeadlineExceeded, nil},
	} {
		m.exec(`DELETE FROM inbox_replicas WHERE reads = $1`, m.name+" 0")
		m.exec(`INSERT INTO inbox_replicas SELECT $1, replica, $2, partitions, now() + minutes * interval '1 minute'
			FROM (VALUES (9, 3, 60), (5, 1, -1), (3, 1, -1), (2, 1, 90)) r (replica, partitions, minutes)`,
			m.name, m.name+" 0")
		s := m.sharingService(1, func() error { return c.answer })
		if live, err := s.beat(t.Context()); err != nil || !slices.Equal(live, c.want) {
			t.Errorf("%s: the live replicas are %v, want %v", name, live, c.want)
		}
		if c.want == nil {
			m.expectRows(`inbox_replicas WHERE replica = 5 AND seen_at < now() - interval '1 minute'`, 1)
		}
	}
}

// A replica without Hold keeps looking for queues, because another one may begin a queue at any time and then leave.
func TestReplicaWithoutHoldKeepsLookingForQueues(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		looks := 0
		log := (&logBuffer{}).logger()
		s := &service{Config: Config{Log: log}, db: database(t, unreachableDB(func() { looks++ }), log)}
		ctx, cancel := context.WithTimeout(t.Context(), 2*retryEvery+time.Second)
		defer cancel()
		if s.awaitWorkToShare(ctx) || looks != 3 {
			t.Errorf("the replica has looked %d times, or has found work", looks)
		}
	})
}

// A replica leaves the requests alone while it follows, and serves them again when it is the first. A read that fails
// does not end that.
func TestRetriesAreServedOnlyByTheFirstReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var reads atomic.Int64
		log := (&logBuffer{}).logger()
		s := &service{Config: Config{Log: log}, db: database(t, unreachableDB(func() { reads.Add(1) }), log)}
		s.follows.Store(true)
		ctx, stop := context.WithCancel(t.Context())
		var serving sync.WaitGroup
		defer serving.Wait()
		defer stop()
		serving.Go(func() { s.serveRetries(ctx) })
		wait(nil, time.Second)
		for i, c := range []struct {
			follows bool
			reads   int64
		}{{true, 0}, {false, 1}, {false, 1}, {true, 0}, {false, 1}} {
			s.follows.Store(c.follows)
			wait(nil, retryEvery)
			if got := reads.Swap(0); got != c.reads {
				t.Errorf("period %d has %d reads, want %d", i, got, c.reads)
			}
		}
	})
}
