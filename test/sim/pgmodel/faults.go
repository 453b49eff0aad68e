package pgmodel

import (
	"time"

	"github.com/relay/relay/test/sim/simnet"
)

// Crash ends all sessions and forgets the confirmations since the last checkpoint. The server is down until Start.
func (s *Server) Crash() {
	s.mu.Lock()
	s.confirmed = s.durable
	s.goDown()
	s.mu.Unlock()
	s.Proc.CutAll(s.chance(2))
}

func (s *Server) goDown() {
	s.state, s.holder = down, nil
	for _, session := range s.sessions {
		session.dead = true
	}
	s.sessions = nil
	s.Proc.SetDials(simnet.Refuse)
	s.signal()
}

// Start starts the server again.
func (s *Server) Start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state = up
	s.Proc.SetDials(simnet.Accept)
	s.signal()
}

// Stop begins a shutdown. It waits until the client has confirmed everything; Stopping reports whether it still waits.
func (s *Server) Stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state == up {
		s.state = stopping
		s.signal()
		s.stopIfIdle()
	}
}

func (s *Server) stopIfIdle() {
	if s.state == stopping && s.holder == nil {
		s.checkpoint()
		s.confirmed = s.durable
		s.log.Add("postgres", "stopped")
		s.goDown()
	}
}

// Stopping reports whether a shutdown has begun and not ended.
func (s *Server) Stopping() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state == stopping
}

// Failover loses the last transactions, at most n: a standby takes over that has not received them. It has the slot in
// the state of the last synchronisation. The new timeline reuses the LSNs of the lost transactions.
func (s *Server) Failover(n int) {
	s.mu.Lock()
	keep := max(len(s.wal)-n, 0)
	for keep < len(s.wal) && s.wal[keep].End <= s.durable {
		keep++ // a synchronised slot is never ahead of the standby's WAL
	}
	cut := s.durable
	if keep > 0 {
		cut = max(cut, s.wal[keep-1].End)
	}
	s.log.Add("postgres", "failover: %d transactions are lost, the WAL ends at %s, the slot is at %s",
		len(s.wal)-keep, cut, s.durable)
	s.wal, s.end, s.confirmed = s.wal[:keep], cut, s.durable
	s.obs.Forgotten(cut)
	s.goDown()
	s.mu.Unlock()
	s.Proc.CutAll(true)
}

// LoseSlot invalidates or removes the slot, and ends the session that holds the slot.
func (s *Server) LoseSlot(remove bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lost, s.missing = true, remove
	if s.holder != nil {
		s.holder.kill("55000", "can no longer get changes from this replication slot")
	}
	s.signal()
}

// DropColumn removes a column from the outbox table that every relay needs.
func (s *Server) DropColumn() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.shape = unfit
}

// Unpublish lets the catalog show that the outbox table has left the publication. A session still gets its rows.
func (s *Server) Unpublish() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unpublished = true
}

// SetStandbyNames sets synchronous_standby_names in the catalog. No commit waits because of it.
func (s *Server) SetStandbyNames(names string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.standbyNames = names
}

// Refuse makes new connections and inspections fail, or work again. The present sessions go on.
func (s *Server) Refuse(on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refuses = on
	mode := simnet.Accept
	if on {
		mode = simnet.Refuse
	}
	s.Proc.SetDials(mode)
}

// EndSession ends the session that holds the slot: with an error code like an administrator, or
// without one like a lost connection.
func (s *Server) EndSession(code string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.holder == nil {
		return false
	}
	s.holder.kill(code, "terminating connection due to administrator command")
	s.signal()
	return true
}

// Occupy lets another client hold the slot for a while.
func (s *Server) Occupy(d time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.holder != nil || s.state != up {
		return false
	}
	squatter := &session{server: s, pid: 1, client: "somebody"}
	s.holder = squatter
	time.AfterFunc(d, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.holder == squatter {
			s.holder = nil
			s.stopIfIdle()
			s.signal()
		}
	})
	return true
}

// Heal ends every fault except a lost slot.
func (s *Server) Heal() {
	s.mu.Lock()
	if s.holder != nil && s.holder.conn == nil {
		s.holder = nil
	}
	s.mu.Unlock()
	s.Proc.Thaw()
	s.Start()
}
