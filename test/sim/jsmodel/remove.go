package jsmodel

import (
	"encoding/json"
	"fmt"
	"time"
)

// Remove removes messages from the stream, like somebody who deletes or purges them. Their sequences stay empty, and the
// server remembers their ids.
func (s *Server) Remove(sequences ...int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, seq := range sequences {
		s.remove(seq)
	}
}

func (s *Server) remove(seq int) bool {
	if seq < 1 || seq > len(s.messages) || s.messages[seq-1].removed {
		return false
	}
	s.messages[seq-1].removed = true
	s.log.Add("nats", "removes %d: %s", seq, s.messages[seq-1].head("Nats-Msg-Id"))
	s.obs.Removed(seq)
	return true
}

// bounds returns the first sequence that has a message, and the number of messages.
func (s *Server) bounds() (first, count int) {
	for i := len(s.messages) - 1; i >= 0; i-- {
		if !s.messages[i].removed {
			first, count = i+1, count+1
		}
	}
	if count == 0 && len(s.messages) > 0 {
		first = len(s.messages) + 1
	}
	return first, count
}

// IDs returns the last sequence, and the ids of all messages. ok is false if nobody can read the stream.
func (s *Server) IDs() (last int, ids map[string]bool, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ids = map[string]bool{}
	for _, m := range s.messages {
		if !m.removed {
			ids[m.head("Nats-Msg-Id")] = true
		}
	}
	return len(s.messages), ids, s.exists && s.leader
}

// Created returns the stream's creation time.
func (s *Server) Created() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.created
}

// delete answers a request to delete a message.
func (s *Server) delete(request []byte) string {
	var r struct {
		Seq int `json:"seq"`
	}
	if err := json.Unmarshal(request, &r); err != nil {
		return apiError(400, 10025, "invalid JSON")
	}
	if !s.remove(r.Seq) {
		return apiError(400, 10057, "no message found")
	}
	return `{"success":true}`
}

// purge answers a request to purge the messages before a sequence, or all messages.
func (s *Server) purge(request []byte) string {
	r := struct {
		Seq int `json:"seq"`
	}{len(s.messages) + 1}
	if err := json.Unmarshal(request, &r); err != nil && len(request) > 0 {
		return apiError(400, 10025, "invalid JSON")
	}
	purged := 0
	for seq := 1; seq < r.Seq; seq++ {
		if s.remove(seq) {
			purged++
		}
	}
	return fmt.Sprintf(`{"success":true,"purged":%d}`, purged)
}
