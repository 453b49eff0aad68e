package jsmodel

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// batch is an open fast-ingest batch. Its messages are stored up to the first one that the stream refuses.
// https://github.com/nats-io/nats-architecture-and-design/blob/main/adr/ADR-50.md
type batch struct {
	id      string
	client  *client
	from    message   // the latest message: the answer goes to its reply subject
	heard   time.Time // when that message came
	size    int       // number of accepted messages
	pending int       // number of accepted messages that a quorum has not seen yet
	stored  int       // sequence of the last stored message
	ends    bool      // no more messages are accepted
	closed  bool      // the last message has ended the batch: every server that has this message knows it
}

// batchTimeout is the pause after which the server forgets an open batch.
const batchTimeout = 10 * time.Second

// InBatch reports whether a batch is open whose next message would be the stream's next.
func (s *Server) InBatch() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.batches {
		if !b.ends && b.stored == len(s.messages) && time.Since(b.heard) <= batchTimeout {
			return true
		}
	}
	return false
}

// operation is the part of a message's reply subject that concerns its batch:
// <inbox>.<id>.<flow>.fail.<number>.<operation>.$FI
type operation struct {
	id        string
	flow      int
	number    int
	last      bool // the message is the last one of its batch
	end, ping bool
}

func parseOperation(reply string) (operation, bool) {
	f := strings.Split(reply, ".")
	n := len(f)
	if n < 7 || f[n-1] != "$FI" {
		return operation{}, false
	}
	flow, _ := strconv.Atoi(f[n-5])
	number, err := strconv.Atoi(f[n-3])
	return operation{
		id: f[n-6], flow: flow, number: number, last: f[n-2] == "2", end: f[n-2] == "3", ping: f[n-2] == "4",
	}, err == nil
}

// ingestBatch takes a message of a batch.
func (s *Server) ingestBatch(c *client, m message, op operation) {
	if !s.cfg.Batched {
		s.refuse(c, m, &refusal{400, 10205, "batch publish is disabled"})
		return
	}
	b := s.batches[op.id]
	if b == nil || !b.ends && time.Since(b.heard) > batchTimeout {
		if op.number != 1 || op.ping {
			s.refuse(c, m, &refusal{400, 10208, "batch publish ID unknown"})
			return
		}
		b = &batch{id: op.id, client: c}
		s.batches[op.id] = b
	}
	b.from, b.heard = m, time.Now()
	switch {
	case b.ends: // the answer follows when the batch is stored
	case op.number != b.size+1:
		s.report(b, `{"type":"gap","last_seq":%d,"seq":%d}`, b.size+1, op.number)
		s.endBatch(b)
	case op.end:
		s.endBatch(b)
	default:
		b.size++
		b.ends, b.closed = op.last, op.last
		if b.size == 1 && !op.last {
			s.report(b, `{"type":"ack","seq":0,"msgs":%d}`, op.flow)
		}
		s.batchMessage(c, b, m)
	}
}

// batchMessage stores a message of a batch, skips a message whose id is stored or proposed already, or ends the batch.
func (s *Server) batchMessage(c *client, b *batch, m message) {
	old, refused := s.judge(m, true)
	switch {
	case refused == nil && old == nil:
		b.pending++
		s.propose(proposal{client: c, message: m, batch: b})
	case old != nil && b.ends && b.size == 1:
		delete(s.batches, b.id)
		s.ack(c, m, fmt.Sprintf(`{"stream":%q,"seq":%d,"duplicate":true,"batch":%q,"count":1}`, s.cfg.Stream, old.seq, b.id))
	case old != nil, refused == inProcess && (!b.ends || b.size > 1):
		s.log.Add("nats", "has %s of %s already: its batch continues", m.head("Nats-Msg-Id"), c.name)
		if b.ends {
			s.endBatch(b)
		}
	case b.size == 1: // the same answer as to a single message
		delete(s.batches, b.id)
		s.refuse(c, m, refused)
	default:
		s.log.Add("nats", "refuses %s of %s at %s and ends its batch: %s",
			m.head("Nats-Msg-Id"), c.name, m.head("Nats-Expected-Last-Sequence"), refused.text)
		s.report(b, `{"type":"err","seq":%d,"error":{"code":%d,"err_code":%d,"description":%q}}`,
			b.size, refused.code, refused.errCode, refused.text)
		b.size--
		s.endBatch(b)
	}
}

// report sends an answer that may get lost, and that a client must not rely on.
func (s *Server) report(b *batch, format string, args ...any) {
	if s.cfg.Terse && s.rng.IntN(2) == 0 {
		return
	}
	b.client.deliver(s.delay(), b.from.reply, b.from.reply, message{data: fmt.Appendf(nil, format, args...)})
}

// endBatch ends a batch, and acks it once all its messages are stored.
func (s *Server) endBatch(b *batch) {
	b.ends = true
	if b.pending == 0 && s.batches[b.id] == b {
		delete(s.batches, b.id)
		s.log.Add("nats", "has stored a batch of %d, up to %d", b.size, b.stored)
		s.ack(b.client, b.from, fmt.Sprintf(`{"stream":%q,"seq":%d,"batch":%q,"count":%d}`, s.cfg.Stream, b.stored, b.id, b.size))
	}
}

// batchStored notes that the oldest proposal of a batch is stored.
func (s *Server) batchStored(b *batch) {
	b.pending--
	b.stored = len(s.messages)
	if b.ends {
		s.endBatch(b)
	}
}
