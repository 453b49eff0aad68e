// Package jsmodel is a model of a NATS server with one JetStream stream. It speaks the client protocol over connections
// of simnet, and supports those requests of the JetStream API that a relay makes.
package jsmodel

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/relay/relay/test/sim/history"
	"github.com/relay/relay/test/sim/simnet"
)

// Config configures a server and its stream.
type Config struct {
	Stream     string
	Prefix     string        // the stream's subjects begin with it, for example "outbox."
	Replicated bool          // a message counts only when a quorum has it: acks come later, refusals at once
	Batched    bool          // the stream accepts fast-ingest batches
	Atomic     bool          // the stream accepts atomic batches
	Shared     bool          // the stream also takes others.>, where a busy publisher writes between any two messages
	Terse      bool          // half of the answers before the end of a batch are lost
	Window     time.Duration // duplicate window
	Refused    string        // messages with this subject are always too large
	MaxMsgs    int           // limit for the number of messages; 0: no limit
	AckDelay   time.Duration // longest delay of an answer
	Quorum     time.Duration // longest time until a quorum has a message
}

// Observer learns what happens to the stream. Its methods are called with the server's lock held.
type Observer interface {
	Stored(m Message)
	// Knows tells that a client has learned where the stream ended at a time: it has sent its next request after that answer.
	Knows(client string, at time.Time)
	Truncated(last int, crash bool)
	// Removed tells that somebody has removed a message. Its sequence stays empty.
	Removed(seq int)
}

// Server is the model. Its methods are safe for concurrent use.
type Server struct {
	Proc *simnet.Process
	cfg  Config
	obs  Observer
	log  *history.Log

	mu        sync.Mutex
	rng       *rand.Rand
	exists    bool
	leader    bool
	term      int // the leader's term: proposals of earlier terms are lost
	created   time.Time
	messages  []stored // by sequence - 1
	ids       map[string]stored
	pending   []proposal
	batches   map[string]*batch
	staged    map[string][]message // atomic batches
	consumers map[string]*consumer

	faults Faults
}

// Message is a message in the stream.
type Message struct {
	ID, Position, Subject, Body string
	Aggregate, Sequence, Trace  string // headers
}

type stored struct {
	message
	seq     int
	at      time.Time
	removed bool
}

type proposal struct {
	client *client
	message
	batch  *batch    // nil: the message gets an answer of its own
	before []message // the rest of the atomic batch that the message commits
}

func (p proposal) messages() []message { return append(slices.Clip(p.before), p.message) }

// proposed returns the last sequence once all proposals are stored.
func (s *Server) proposed() int {
	last := len(s.messages)
	for _, p := range s.pending {
		last += len(p.before) + 1
	}
	return last
}

// proposes reports whether a proposed message has a header with this value.
func (s *Server) proposes(header, value string) bool {
	has := func(m message) bool { return m.head(header) == value }
	return slices.ContainsFunc(s.pending, func(p proposal) bool { return has(p.message) || slices.ContainsFunc(p.before, has) })
}

// Faults change what happens to the next messages and requests. A number counts down to 0; the other
// faults last until they are changed.
type Faults struct {
	Full        bool          // the stream is full
	NoConsumers bool          // consumers cannot be created
	Stall       bool          // consumers deliver nothing
	NoAPI       bool          // the cluster has no meta leader: the API refuses, and the stream still stores
	NoAtomic    bool          // other clients have opened as many atomic batches as the server allows
	Partial     int           // so many atomic batches are stored only in part, without an answer
	DropAcks    int           // so many answers are lost
	Swallow     int           // so many messages are neither stored nor answered
	Refuse      int           // so many messages are refused
	Pass        int           // so many messages pass before Refuse begins
	Code        int           // the err_code of Refuse
	Late        time.Duration // additional delay of the next answer, which also holds up later ones
	Mute        int           // so many API requests get no answer
}

// Quiet is an Observer that ignores everything.
type Quiet struct{}

// Stored does nothing.
func (Quiet) Stored(Message) {}

// Truncated does nothing.
func (Quiet) Truncated(int, bool) {}

// Removed does nothing.
func (Quiet) Removed(int) {}

// Knows does nothing.
func (Quiet) Knows(string, time.Time) {}

// New returns a running server with an empty stream.
func New(cfg Config, obs Observer, log *history.Log, rng *rand.Rand) *Server {
	s := &Server{
		cfg: cfg, obs: obs, log: log, rng: rng, exists: true, leader: true, created: time.Now(),
		ids: map[string]stored{}, batches: map[string]*batch{}, staged: map[string][]message{}, consumers: map[string]*consumer{},
	}
	s.Proc = simnet.NewProcess("nats", s.serve)
	return s
}

// Fault changes what happens to the next messages.
func (s *Server) Fault(change func(*Faults)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.faults)
}

// Last returns the last sequence.
func (s *Server) Last() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.messages)
}

// publish takes a message from a client.
func (s *Server) publish(c *client, m message) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !c.told.IsZero() && !strings.HasPrefix(m.subject, "$JS.API.STREAM.INFO.") {
		s.obs.Knows(c.name, c.told)
		c.told = time.Time{}
	}
	switch {
	case strings.HasPrefix(m.subject, "$JS.API."):
		s.api(c, m)
	case !s.exists, !s.leader, !strings.HasPrefix(m.subject, s.cfg.Prefix):
		c.deliver(s.delay(), m.reply, m.reply, message{header: []byte("NATS/1.0 503\r\n\r\n")})
	case s.faults.Swallow > 0:
		s.faults.Swallow--
		s.log.Add("nats", "loses %s of %s", m.head("Nats-Msg-Id"), c.name)
	default:
		s.ingest(c, m)
	}
}

func (s *Server) delay() time.Duration {
	d := s.faults.Late
	s.faults.Late = 0
	if s.cfg.AckDelay > 0 {
		d += time.Duration(s.rng.Int64N(int64(s.cfg.AckDelay)))
	}
	return d
}

// ingest stores or refuses a message of the stream.
func (s *Server) ingest(c *client, m message) {
	if s.cfg.Shared && s.rng.IntN(4) == 0 {
		s.propose(proposal{message: message{subject: "others.busy"}})
	}
	if m.head(headerBatchID) != "" {
		s.ingestAtomic(c, m)
		return
	}
	if op, ok := parseOperation(m.reply); ok {
		s.ingestBatch(c, m, op)
		return
	}
	old, refused := s.judge(m, s.cfg.Replicated)
	switch {
	case refused != nil:
		s.refuse(c, m, refused)
	case old != nil:
		s.log.Add("nats", "has %s of %s already, at %d", m.head("Nats-Msg-Id"), c.name, old.seq)
		s.ack(c, m, fmt.Sprintf(`{"stream":%q,"seq":%d,"duplicate":true}`, s.cfg.Stream, old.seq))
	default:
		s.propose(proposal{client: c, message: m})
	}
}

// propose stores a message: at once, or in a replicated stream when a quorum has seen it.
func (s *Server) propose(p proposal) {
	if !s.cfg.Replicated {
		s.accept(p)
		return
	}
	s.pending = append(s.pending, p)
	term := s.term
	time.AfterFunc(time.Duration(s.rng.Int64N(int64(s.cfg.Quorum)+1)), func() { s.commit(term) })
}

// accept stores a message and acks it.
func (s *Server) accept(p proposal) {
	for _, m := range p.messages() {
		s.store(m)
	}
	switch id := p.head(headerBatchID); {
	case p.batch != nil:
		s.batchStored(p.batch)
	case id != "":
		s.ack(p.client, p.message, fmt.Sprintf(`{"stream":%q,"seq":%d,"batch":%q,"count":%d}`, s.cfg.Stream, len(s.messages), id, len(p.before)+1))
	case p.client != nil:
		s.ack(p.client, p.message, fmt.Sprintf(`{"stream":%q,"seq":%d}`, s.cfg.Stream, len(s.messages)))
	}
}

// commit accepts the oldest proposal, because a quorum has it now.
func (s *Server) commit(term int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if term != s.term || len(s.pending) == 0 {
		return
	}
	p := s.pending[0]
	s.pending = s.pending[1:]
	s.accept(p)
}

func (s *Server) store(m message) {
	one := stored{message: m, seq: len(s.messages) + 1, at: time.Now()}
	s.messages = append(s.messages, one)
	id := m.head("Nats-Msg-Id")
	if id != "" {
		s.ids[id] = one
	}
	s.log.Add("nats", "stores %d: %s", one.seq, id)
	s.obs.Stored(Message{
		ID: id, Position: m.head("Relay-Position"), Subject: m.subject, Body: string(m.data),
		Aggregate: m.head("Relay-Aggregate-Id"), Sequence: m.head("Relay-Sequence"), Trace: m.head("Trace"),
	})
}

func (s *Server) ack(c *client, m message, answer string) {
	delay := s.delay()
	if s.faults.DropAcks > 0 {
		s.faults.DropAcks--
		s.log.Add("nats", "the answer to %s is lost", m.head("Nats-Msg-Id"))
		return
	}
	if m.reply != "" {
		c.deliver(delay, m.reply, m.reply, message{data: []byte(answer)})
	}
}
