package jsmodel

import (
	"cmp"
	"fmt"
	"strconv"
	"time"
)

// refusal is an answer with an error.
type refusal struct {
	code, errCode int
	text          string
}

// judge decides about a new message. It returns the stored message with the same id, or a refusal, or neither if the
// message can be stored. A single server checks the sequence first; replicated streams and batches check the id first.
func (s *Server) judge(m message, idFirst bool) (*stored, *refusal) {
	passes := s.faults.Pass > 0
	if passes {
		s.faults.Pass--
	}
	switch want := m.head("Nats-Expected-Stream"); {
	case s.faults.Refuse > 0 && !passes:
		s.faults.Refuse--
		return nil, refusals[s.faults.Code]
	case s.cfg.Refused != "" && m.subject == s.cfg.Refused:
		return nil, &refusal{400, 10054, "message size exceeds maximum allowed"}
	case want != "" && want != s.cfg.Stream:
		return nil, &refusal{400, 10060, "expected stream does not match"}
	}
	misplaced := cmp.Or(s.sequence(m), s.subjectSequence(m))
	if misplaced != nil && !idFirst {
		return nil, misplaced
	}
	if old, refused := s.duplicate(m.head("Nats-Msg-Id")); old != nil || refused != nil {
		return old, refused
	}
	if n := s.cfg.MaxMsgs; misplaced == nil && (s.faults.Full || n > 0 && s.proposed() >= n) {
		return nil, refusals[10077]
	}
	return nil, misplaced
}

var refusals = map[int]*refusal{
	10077: {503, 10077, "maximum messages exceeded"},
	10167: {429, 10167, "too many requests"},
	10023: {503, 10023, "insufficient resources"},
	10071: {400, 10071, "wrong last sequence: 0"},
}

// inProcess refuses an id that is proposed and not stored yet.
var inProcess = &refusal{409, 10158, "duplicate message id is in process"}

// Codes are the possible values of Faults.Code.
var Codes = []int{10077, 10167, 10023}

func (s *Server) refuse(c *client, m message, r *refusal) {
	s.log.Add("nats", "refuses %s of %s at %s: %s", m.head("Nats-Msg-Id"), c.name, m.head("Nats-Expected-Last-Sequence"), r.text)
	s.ack(c, m, fmt.Sprintf(`{"error":{"code":%d,"err_code":%d,"description":%q},"stream":%q,"seq":0}`,
		r.code, r.errCode, r.text, s.cfg.Stream))
}

// sequence refuses a message that expects another last sequence.
func (s *Server) sequence(m message) *refusal {
	want := m.head("Nats-Expected-Last-Sequence")
	n, err := strconv.Atoi(want)
	last := s.proposed()
	if want == "" || err == nil && n == last {
		return nil
	}
	return &refusal{400, 10071, fmt.Sprintf("wrong last sequence: %d", last)}
}

// duplicate looks for a message with the same id, stored or proposed.
func (s *Server) duplicate(id string) (*stored, *refusal) {
	if id == "" {
		return nil, nil
	}
	if old, ok := s.ids[id]; ok && time.Since(old.at) < s.cfg.Window {
		return &old, nil
	}
	if s.proposes("Nats-Msg-Id", id) {
		return nil, inProcess
	}
	return nil, nil
}
