package environment

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/truth"
)

// A replicated stream is full while its messages expire, and its limit is raised. Whichever server leads then has every
// event at the sequence at which it was stored, and delivery continues.
func TestFullReplicatedStreamKeepsItsEvents(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	for _, binary := range append(natsBinariesOf(t, "v2.14."), "") {
		t.Run(sandbox.NATSName(binary), func(t *testing.T) {
			t.Parallel()
			s := newClusterScene(t, binary)
			s.overfill()
			for _, node := range s.nodes {
				if err := s.compareWithRecord(s.elect(node)); err != nil {
					t.Fatalf("%s leads: %v", node.Name(), err)
				}
				s.deliverAndRecord(burstEvents)
				s.MustDo("verify")
			}
		})
	}
}

// Before NATS 2.14 each replica checks max_bytes by itself, so a replica that expires its messages late refuses events
// that the leader has acked. This shows that the scenario of the test above meets that fault, and that verify
// takes it for no fault of the rows.
func TestFullReplicatedStreamLosesEventsOnNATS212(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	binaries := natsBinariesOf(t, "v2.12.")
	if len(binaries) == 0 {
		t.Skip("RELAY_TEST_NATS_SERVERS names no NATS 2.12")
	}
	s := newClusterScene(t, binaries[0])
	s.overfill()
	s.Must(s.compareWithRecord(s.elect(s.nodes[0])))

	// The restarted server has these events at lower sequences, and the consumer of a scan can be on any server.
	s.deliverAndRecord(10 * burstEvents)
	for range 5 {
		code, stdout, stderr := s.Do("verify")
		if code != 0 && !strings.Contains(stderr, "its replicas differ") {
			t.Fatalf("verify: exit %d\n%.2000s%s", code, stdout, stderr)
		}
	}

	err := s.compareWithRecord(s.elect(s.restarted()))
	if !errors.Is(err, errShortReplica) {
		t.Fatalf("the restarted server leads: got %v, want %v", err, errShortReplica)
	}
	t.Log(err)
}

const (
	burstEvents = 100
	fullBytes   = 64 << 10 // holds fewer than two bursts
	fullAge     = 3 * time.Second
)

// clusterScene is a scene whose stream has a replica on each server of a cluster. All clients use the first server.
type clusterScene struct {
	*fixture.Scene
	nodes       []*sandbox.NATSProcess
	republished *nats.Subscription // the stream's leader sends a copy of each message that it stores
	record      []storedEvent      // those copies, which do not expire; the first is of sequence 1
}

type storedEvent struct {
	id string
	at time.Time
}

func newClusterScene(t *testing.T, binary string) *clusterScene {
	t.Helper()
	cluster, err := sandbox.StartNATSCluster(t.Context(), sandbox.NATSConfig{Binary: binary})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cluster.Close() })
	harness.AwaitCluster(t, cluster.URL())
	s := &clusterScene{nodes: cluster.Nodes()}
	first := s.nodes[0]
	s.Scene = fixture.NewScene(t, harness.Config{NATSURL: first.URL(), NATSAddr: first.Addr(), Stream: func(c *jetstream.StreamConfig) {
		c.Replicas = 3
		c.MaxAge = fullAge
		c.MaxBytes = fullBytes
		c.Discard = jetstream.DiscardNew
		c.RePublish = &jetstream.RePublish{Source: ">", Destination: "copy.>", HeadersOnly: true}
	}})
	s.republished, err = s.NC.SubscribeSync("copy.>")
	s.Must(err)
	s.elect(first)
	return s
}

func (s *clusterScene) restarted() *sandbox.NATSProcess { return s.nodes[2] }

// overfill writes events faster than the full stream lets them expire, and then raises its limit as the runbook says.
//
// Each replica expires messages by its own timer, and those timers differ only by chance. So one server is restarted
// meanwhile. It catches up in a moment on what the leader has stored over several periods of max_age.
func (s *clusterScene) overfill() {
	s.T.Helper()
	s.Run()
	s.Must(s.restarted().Stop(s.T.Context()))
	s.writeBursts()
	s.Must(s.restarted().Start(s.T.Context()))
	s.awaitReplicas()
	s.writeBursts()
	s.Relay.WaitLog("maximum bytes exceeded")

	harness.Reconfigure(s.T, s.World, func(c *jetstream.StreamConfig) { c.MaxBytes = 100 * fullBytes })
	// No message may expire while the test reads it. max_age rises only once every replica is empty: otherwise they
	// would keep different first messages, which looks like a purge after an election. Only the leader reports its
	// count, so the followers' timers get another whole period.
	s.AwaitCount(0)
	s.AwaitAge(fullAge)
	harness.Reconfigure(s.T, s.World, func(c *jetstream.StreamConfig) { c.MaxAge = time.Hour })
	s.MustDo("stream", "accept")
	s.deliverAndRecord(burstEvents)
}

// writeBursts commits more events than the stream holds, and waits until it has had room for all of them.
func (s *clusterScene) writeBursts() {
	s.T.Helper()
	for range 5 {
		s.Write(burstEvents)
	}
	s.awaitRecord()
}

func (s *clusterScene) deliverAndRecord(n int) {
	s.T.Helper()
	s.Deliver(n)
	s.awaitRecord()
}

// awaitRecord extends the record up to the last committed event, and compares it with the commits. An event may be
// stored again only if its message has expired before relay could learn of it, which takes a max_age as short as this.
func (s *clusterScene) awaitRecord() {
	s.T.Helper()
	for len(s.record) == 0 || s.record[len(s.record)-1].id != fixture.EventID(s.Written) {
		s.recordNext()
	}
	var ids []string
	for _, e := range s.record {
		ids = append(ids, e.id)
	}
	for _, fault := range truth.Compare(fixture.EventIDs(1, s.Written), ids) {
		afterExpiry := fault.Kind == truth.Duplicate && s.record[fault.Message].at.Sub(s.record[fault.Other].at) >= fullAge
		if !afterExpiry {
			s.T.Fatalf("the stored messages differ from the commits: %+v", fault)
		}
	}
}

func (s *clusterScene) recordNext() {
	s.T.Helper()
	m, err := s.republished.NextMsg(sandbox.Stretch(2 * harness.Limit))
	s.Must(err)
	want := strconv.Itoa(len(s.record) + 1)
	if got := m.Header.Get(jetstream.SequenceHeader); got != want {
		s.T.Fatalf("a message is stored at sequence %s, want %s", got, want)
	}
	at, err := time.Parse(time.RFC3339Nano, m.Header.Get(jetstream.TimeStampHeaer))
	s.Must(err)
	s.record = append(s.record, storedEvent{id: m.Header.Get(jetstream.MsgIDHeader), at: at})
}

// awaitReplicas waits until both followers have the leader's log.
func (s *clusterScene) awaitReplicas() {
	s.T.Helper()
	sandbox.WaitFor(s.T, harness.Limit, "the followers catch up", func() (bool, error) {
		current := 0
		for _, replica := range s.Stream().CachedInfo().Cluster.Replicas {
			if replica.Current && replica.Lag == 0 {
				current++
			}
		}
		return current == 2, nil
	})
}

// elect makes a server the stream's leader, and returns the stream with the state that this server has reported.
func (s *clusterScene) elect(node *sandbox.NATSProcess) (stream jetstream.Stream) {
	s.T.Helper()
	request := fmt.Appendf(nil, `{"placement": {"preferred": %q}}`, node.Name())
	sandbox.WaitFor(s.T, 2*harness.Limit, node.Name()+" leads the stream", func() (bool, error) {
		stream = s.Stream()
		leader := stream.CachedInfo().Cluster.Leader
		if leader == node.Name() {
			return true, nil
		}
		response, err := s.NC.Request("$JS.API.STREAM.LEADER.STEPDOWN."+s.StreamName, request, time.Second)
		if err != nil {
			return false, err
		}
		return false, fmt.Errorf("%q leads, and has responded with %s", leader, response.Data)
	})
	return stream
}

var errShortReplica = errors.New("the replica lacks acked messages")

// compareWithRecord returns an error unless the stream's leader has the end of the record, from its first message on.
func (s *clusterScene) compareWithRecord(stream jetstream.Stream) error {
	s.T.Helper()
	state := stream.CachedInfo().State
	if state.LastSeq < uint64(len(s.record)) {
		return fmt.Errorf("%w: it ends at sequence %d of %d", errShortReplica, state.LastSeq, len(s.record))
	}
	var want, got []string
	for _, e := range s.record[state.FirstSeq-1:] {
		want = append(want, e.id)
	}
	for sequence := state.FirstSeq; sequence <= state.LastSeq; sequence++ {
		got = append(got, s.idAt(stream, sequence))
	}
	return harness.Difference(want, got)
}

// idAt asks the stream's leader for the id of a message. A consumer could read another replica.
func (s *clusterScene) idAt(stream jetstream.Stream, sequence uint64) (id string) {
	s.T.Helper()
	sandbox.WaitFor(s.T, harness.Limit, fmt.Sprintf("message %d is read", sequence), func() (bool, error) {
		m, err := stream.GetMsg(s.T.Context(), sequence)
		if err != nil {
			return false, err
		}
		id = m.Header.Get(jetstream.MsgIDHeader)
		return true, nil
	})
	return id
}
