package jsmodel

import (
	"fmt"
	"slices"
	"strconv"
)

const (
	headerBatchID         = "Nats-Batch-Id"
	headerBatchSequence   = "Nats-Batch-Sequence"
	headerBatchCommit     = "Nats-Batch-Commit"
	headerSubjectSequence = "Nats-Expected-Last-Subject-Sequence"
	headerSubjectFilter   = "Nats-Expected-Last-Subject-Sequence-Subject"
)

// ingestAtomic stages a message of an atomic batch. The commit stores all of them or none, unless the storage runs out.
func (s *Server) ingestAtomic(c *client, m message) {
	id := m.head(headerBatchID)
	s.staged[id] = append(s.staged[id], m)
	all := s.staged[id]
	var refused *refusal
	switch {
	case !s.cfg.Atomic:
		refused = &refusal{400, 10174, "atomic publish is disabled"}
	case m.head(headerBatchSequence) != strconv.Itoa(len(all)):
		refused = &refusal{400, 10176, "atomic publish batch is incomplete"}
	case len(all) == 1 && s.faults.NoAtomic:
		refused = &refusal{429, 10210, "atomic publish too many inflight"}
	case m.head(headerBatchCommit) == "":
		if m.reply != "" {
			s.ack(c, m, "")
		}
		return
	default:
		refused = s.judgeAtomic(all)
	}
	delete(s.staged, id)
	if refused != nil {
		s.refuse(c, m, refused)
		return
	}
	if s.faults.Partial > 0 && len(all) > 1 && !s.cfg.Replicated { // a cluster proposes a batch as a whole
		s.faults.Partial--
		for _, stored := range all[:1+s.rng.IntN(len(all)-1)] {
			s.store(stored)
		}
		s.log.Add("nats", "stores only a part of batch %s", id)
		return
	}
	s.propose(proposal{client: c, message: m, before: all[:len(all)-1]})
}

func (s *Server) judgeAtomic(all []message) *refusal {
	for i, m := range all {
		old, refused := s.judge(m, true)
		switch {
		case refused != nil:
			return refused
		case old != nil, slices.ContainsFunc(all[:i], func(o message) bool { return o.head("Nats-Msg-Id") == m.head("Nats-Msg-Id") }):
			return &refusal{400, 10201, "atomic publish batch contains duplicate message id"}
		case s.cfg.MaxMsgs > 0 && s.proposed()+i >= s.cfg.MaxMsgs:
			return refusals[10077]
		}
	}
	return nil
}

// subjectSequence checks a subject fence. It sees stored messages only, but refuses while a proposal has the same filter.
func (s *Server) subjectSequence(m message) *refusal {
	want, filter := m.head(headerSubjectSequence), m.head(headerSubjectFilter)
	if want == "" {
		return nil
	}
	if s.proposes(headerSubjectFilter, filter) {
		return &refusal{400, 10164, "wrong last sequence"}
	}
	last := len(s.messages)
	for last > 0 && !s.messages[last-1].matches(filter) {
		last--
	}
	if want != strconv.Itoa(last) {
		return &refusal{400, 10071, fmt.Sprintf("wrong last sequence: %d", last)}
	}
	return nil
}
