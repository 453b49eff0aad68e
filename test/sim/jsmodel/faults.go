package jsmodel

import (
	"time"

	"github.com/relay/relay/test/sim/simnet"
)

// Down kills the server. Acked messages survive, messages that no quorum has seen may not.
// Start starts the server again.
func (s *Server) Down(lose bool) {
	s.Proc.SetDials(simnet.Refuse)
	s.Proc.CutAll(lose)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.newTerm()
	s.learnIDs()
	s.consumers = map[string]*consumer{}
}

// PowerCut kills the server and removes its last n messages.
func (s *Server) PowerCut(n int) {
	s.Down(true)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.truncate(max(len(s.messages)-n, 0), true)
}

func (s *Server) truncate(last int, crash bool) {
	s.log.Add("nats", "the stream ends at %d now, not %d", last, len(s.messages))
	s.messages = s.messages[:last]
	s.obs.Truncated(last, crash)
	s.learnIDs()
}

// learnIDs reads the ids from the messages, as a server that starts does: it forgets the ids of removed messages.
func (s *Server) learnIDs() {
	s.ids = map[string]stored{}
	for _, m := range s.messages {
		if id := m.head("Nats-Msg-Id"); id != "" && !m.removed {
			s.ids[id] = m
		}
	}
}

// Start starts the server again.
func (s *Server) Start() { s.Proc.SetDials(simnet.Accept) }

// newTerm ends all open proposals. A quorum has seen some of them after all; the others are lost.
func (s *Server) newTerm() {
	s.term++
	if n := len(s.pending); n > 0 {
		keep := s.rng.IntN(n + 1)
		for _, p := range s.pending[:keep] {
			for _, m := range p.messages() {
				s.store(m)
			}
			if p.batch != nil {
				p.batch.pending--
				p.batch.stored = len(s.messages)
			}
		}
		s.log.Add("nats", "%d proposals are lost", n-keep)
	}
	s.pending = nil
	clear(s.staged)
	if !s.cfg.Replicated {
		s.batches = map[string]*batch{}
	}
	for id, b := range s.batches { // the new leader knows only the stored messages of a batch
		over := b.size == 0 || b.closed && b.pending == 0
		b.size, b.pending, b.ends, b.closed = b.size-b.pending, 0, false, false
		if over || b.size == 0 {
			delete(s.batches, id)
			continue
		}
		s.report(b, `{"type":"ack","seq":%d,"msgs":500}`, b.size)
	}
}

// Leaderless leaves the stream without a leader for a time.
func (s *Server) Leaderless(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.leader = false
	s.newTerm()
	term := s.term
	time.AfterFunc(d, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.term == term {
			s.leader = true
		}
	})
}

// Delete deletes the stream. Create creates it again, empty.
func (s *Server) Delete() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.term++
	s.exists, s.pending, s.batches = false, nil, map[string]*batch{}
	s.consumers = map[string]*consumer{}
	clear(s.staged)
	s.truncate(0, false)
}

// Create creates the stream if it is missing, and elects a leader.
func (s *Server) Create() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.exists {
		s.exists, s.created = true, time.Now()
	}
	s.leader = true
}

// Foreign stores a message of a foreign writer, with an id unless that is empty. It returns
// false if that is impossible now.
func (s *Server) Foreign(id, subject, body string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.exists || !s.leader || len(s.pending) > 0 {
		return false
	}
	m := message{subject: subject, data: []byte(body)}
	if id != "" {
		m.header = []byte("NATS/1.0\r\nNats-Msg-Id: " + id + "\r\n\r\n")
	}
	s.store(m)
	return true
}

// Heal ends every fault.
func (s *Server) Heal() {
	s.mu.Lock()
	s.faults = Faults{}
	s.mu.Unlock()
	s.Create()
	s.Start()
	s.Proc.Thaw()
}
