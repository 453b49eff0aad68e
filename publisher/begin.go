package publisher

import (
	"fmt"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// Resume ends the epoch and prepares the start of the next one. confirmed is the slot's confirmed LSN, read after the
// slot was held.
func (p *Publisher) Resume(confirmed pglogrepl.LSN) *Resume {
	p.endEpoch()
	// If only an id collision has ended the epoch, Run reads one message, and neither L nor the tail.
	if collision := p.nextCollision(); collision != nil {
		return &Resume{
			cfg: p.cfg, origin: p.origin, ended: p.ended, link: p.link, stream: p.stream, closing: &p.closing,
			collision: collision, read: p.judged, replay: p.doubts.replay(),
		}
	}
	r := &Resume{
		cfg: p.cfg, origin: p.origin, ended: p.ended, link: p.link, stream: p.stream, closing: &p.closing,
		session: p.fresh, confirmed: confirmed, before: p.before, from: p.last + 1,
		acked: p.acked, anchor: p.anchor, heard: p.progress, stepDown: p.stepDown(),
		pending: map[stream.Key]uint64{}, room: p.cfg.Tail - len(p.tail.ids), read: p.window.read,
		replay: p.doubts.replay(),
	}
	if p.awaitsCurrentLimit() {
		r.link = nil // Run then dials
	}
	if p.suspect != 0 { // the last epoch of this session has failed with events in flight
		r.disputed = p.ended.disputed
	}
	if p.tail.hasRest() { // the rest of the tail has not been compared with any event
		r.from = p.tail.next
	}
	// Backwards, so that of two events with the same id the older one counts.
	for i := p.window.read; i > p.window.stored; i-- {
		if s := p.window.at(i); !s.done {
			r.pending[stream.KeyOf(s.event.ID)] = i
		}
	}
	return r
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

// Apply begins an epoch with the result of Run. The window may have grown since the Resume was made. An *EpochError
// means that the epoch could not begin.
func (p *Publisher) Apply(r *Resume, res *Resumed) error {
	p.adopt(res.link)
	p.learn(res.stream, r.read)
	if r.collision != nil {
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

// takeTail takes what Run has read of the tail, and marks the pending events that are in it.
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
	p.doubts.recall(&p.tail)
	w := p.window
	// Decide anew for each pending event, oldest first, so that found can tell whether an earlier event is absent.
	p.absent = false
	for i := w.stored + 1; i <= w.read; i++ {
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
		// The stream lacks the event. That says nothing about the order if the event may have been left out.
		case !s.open():
			p.absent = p.absent || !p.leaves(s)
		}
	}
}

// beginEpoch begins an epoch at the end of the stream, in which all pending events count as unsent.
func (p *Publisher) beginEpoch(s stream.State) error {
	p.tellFence(s)
	base := s.LastSeq
	if p.lost >= mostLost { // a repair keeps losing the race for the next sequence to a relay
		base = anyPlace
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
		epoch.message.msg.Header[outbox.HeaderRepaired] = []string{"true"}
	}
	p.epoch = epoch
	p.ended = nil
	p.suspect = 0
	p.fresh = false
	p.stream = s
	p.last = s.LastSeq
	p.acked = max(p.acked, s.LastSeq)
	p.counts.Epochs++
	p.window.sent = p.window.stored
	return nil
}

// judgeSuspect calls the oldest event of the last epoch poison, if JetStream's refusal means that, and certainly means
// this event.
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
