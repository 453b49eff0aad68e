package publisher

import (
	"fmt"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// Resume ends the epoch, and returns the plan for beginning the next one: a copy of what [Resume.Run] needs, so that
// Run can ask NATS beside the loop. [Publisher.Apply] then begins the epoch. confirmed is the slot's confirmed LSN,
// read after the slot was held.
func (p *Publisher) Resume(confirmed pglogrepl.LSN) *Resume {
	p.endEpoch()
	// If the epoch has ended only because the stream has a message with the next event's id, Run compares that message
	// with the event, and reads neither L nor the tail.
	if collision := p.nextCollision(); collision != nil {
		return &Resume{
			cfg: p.cfg, origin: p.origin, ended: p.ended, link: p.link, stream: p.stream, closing: &p.closing,
			collision: collision, read: p.judged, replay: p.doubts.replay(),
		}
	}
	r := &Resume{
		cfg: p.cfg, origin: p.origin, ended: p.ended, link: p.link, stream: p.stream, closing: &p.closing,
		session: p.fresh, confirmed: confirmed, repairLSN: p.repairLSN, from: p.last + 1,
		acked: p.acked, anchor: p.anchor, heard: p.progress, stepDown: p.stepDown(),
		pending: p.pendingByID(), room: p.cfg.Tail - len(p.tail.ids), read: p.window.read,
		replay: p.doubts.replay(),
	}
	if p.awaitsCurrentLimit() {
		r.link = nil // Run then dials, and so learns the server's present max_payload
	}
	if p.suspect != 0 { // the last epoch of this session has failed with events in flight
		r.disputed = p.ended.disputed // up to there its batches may have skipped a duplicate silently
	}
	if p.tail.hasRest() { // the rest of the tail has not been compared with any event
		r.from = p.tail.next
	}
	return r
}

// pendingByID returns the ordinals of the events that Run looks for in the tail, by their ids. Of two events with one
// id it has the older one.
func (p *Publisher) pendingByID() map[stream.Key]uint64 {
	ordinals := map[stream.Key]uint64{}
	for i := p.window.read; i > p.window.stored; i-- {
		if s := p.window.at(i); !s.done {
			ordinals[stream.KeyOf(s.event.ID)] = i
		}
	}
	return ordinals
}

// Regressed takes note of a *RegressedError: acks beyond the stream's end no longer count.
func (p *Publisher) Regressed(err *RegressedError) {
	p.acked = err.Last
	p.last = err.Last
	p.anchor = anchor{}
}

// Discard keeps only the connection of a result: its session has ended.
func (p *Publisher) Discard(res *Resumed) { p.adopt(res.link) }

// adopt makes l the publisher's connection, and closes the one before it.
func (p *Publisher) adopt(l *link) {
	if l != p.link {
		p.drop(p.link)
		p.link = l
	}
}

// Apply begins an epoch with the result of Run. It adopts Run's connection and the stream's rules, marks the pending
// events that Run has found to be stored or poison, and takes the oldest events out of the window as far as they are
// stored. The window may have grown since the Resume was made. An *EpochError means that the epoch could not begin.
func (p *Publisher) Apply(r *Resume, res *Resumed) error {
	p.adopt(res.link)
	p.learn(res.stream, r.read)
	if r.collision != nil { // Run has only compared one event with the message that has its id
		p.decide(r.collision)
	} else {
		p.takeTail(r, res)
		p.judgeSuspect()
	}
	if err := p.beginEpoch(res.stream); err != nil {
		return err
	}
	p.passFound()
	p.log.Debug("epoch begins", "last_sequence", res.stream.LastSeq, "tail", len(p.tail.ids), "found", len(res.found))
	return nil
}

// takeTail copies into the publisher what Run has learned from the stream's tail, and looks the pending events up.
func (p *Publisher) takeTail(r *Resume, res *Resumed) {
	p.anchor = res.anchor
	p.own = res.own
	p.thinned = res.thinned
	p.counts.Foreign += res.tail.foreign
	p.otherWriter = res.tail.otherWriter
	if r.session && res.tail.foreign > 0 && p.cfg.Fence.Guards() {
		p.log.Warn("the stream holds messages of others among this slot's events: they cost time and can cost order",
			"code", finding.StreamForeign, "messages", res.tail.foreign)
	}
	p.tail.merge(res.tail)
	p.doubts.recall(&p.tail) // adds the ids that a late read-back has found in other messages
	p.lookUpPending(r, res)
}

// lookUpPending decides anew for each pending event whether the stream has it. If the tail has the event's id, found
// handles it. If an unread rest of the tail may have the id, the event becomes unchecked, and is not sent yet.
// Otherwise the event is absent, and p.absent is set, so that a later event in the stream is reported as out of order.
func (p *Publisher) lookUpPending(r *Resume, res *Resumed) {
	w := p.window
	p.absent = false
	for i := w.stored + 1; i <= w.read; i++ { // oldest first, so that found can tell whether an earlier event is absent
		s := w.at(i)
		if s.done {
			continue
		}
		// Run has compared the events that were pending at its start with the whole tail. A newer event can only be
		// looked up among the ids in memory, and stays unchecked if a rest of the tail is unread.
		_, compared := r.pending[stream.KeyOf(s.event.ID)]
		at, there := res.found[i]
		if !there {
			at, there = p.tail.take(s.event.ID)
		}
		s.unchecked = !there && !compared && p.tail.hasRest()
		switch {
		case there:
			p.found(s, at)
		case !s.open(): // the stream certainly lacks the event
			// That says nothing about the order if the event may have been left out as poison.
			p.absent = p.absent || !p.leaves(s)
		}
	}
}

// beginEpoch begins an epoch at the end of the stream s. If the epoch cannot subscribe to its answers, the connection
// is given up.
func (p *Publisher) beginEpoch(s stream.State) error {
	p.tellFence(s)
	base := s.LastSeq
	if p.lostRaces >= mostLost { // a repair keeps losing the race for the next sequence to a relay
		base = anyPlace // the first message goes without a fence, and its ack tells the base
	}
	reader := &stream.Reader{Conn: p.link.nc, Domain: p.cfg.Conn.JSDomain, Stream: s, Subjects: ">", Small: true}
	choose := func(e *epoch) protocol { return p.protocolFor(e, s) }
	epoch, err := newEpoch(p.link, base, p.originText, reader, p.wake, choose)
	if err != nil {
		p.link.dead.Store(true)
		failure := &EpochError{Code: finding.Connection, Text: err.Error(), cause: err}
		return &finding.Error{Code: finding.Connection, Err: failure}
	}
	if p.repairing() {
		epoch.message.msg.Header[outbox.HeaderRepaired] = []string{"true"} // the epoch reuses this one message
	}
	p.enterEpoch(epoch, s)
	return nil
}

// enterEpoch makes e, which begins at the end of the stream s, the running epoch, and forgets how the last one ended.
// All pending events count as unsent again.
func (p *Publisher) enterEpoch(e *epoch, s stream.State) {
	p.epoch = e
	p.ended = nil
	p.suspect = 0
	p.fresh = false
	p.stream = s
	p.last = s.LastSeq
	p.acked = max(p.acked, s.LastSeq)
	p.counts.Epochs++
	p.window.sent = p.window.stored
}

// judgeSuspect marks an event as poison if the last epoch ended because JetStream refused that event for good, as too
// large. A refusal names no event, so it is blamed on p.suspect, the oldest event in flight (0: none), and only if no
// other message was without an ack.
func (p *Publisher) judgeSuspect() {
	if p.suspect == 0 || !p.ended.alone() {
		return
	}
	s := p.window.at(p.suspect)
	if s.done { // it was found in the stream after all
		return
	}
	failure := p.ended.failed.Load()
	if failure.Code == finding.Refused && failure.poison() {
		s.event.Refuse(fmt.Sprintf("the stream refuses it: %s (%d); its payload has %d bytes",
			failure.Text, failure.Refusal, len(s.event.Payload)))
	}
}
