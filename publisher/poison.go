package publisher

import (
	"errors"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// errOutdated is the error of an event that breaks the stream's rules as they were when the epoch began. Limits and
// subjects may have changed, so the stream is asked again before the event is called poison.
var errOutdated = errors.New("the stream was asked before the event was read")

// learn takes the stream's rules at the beginning of an epoch, and has all pending events checked again. The events up
// to the ordinal read had been read before the stream was asked, so only for those are the rules recent enough to call
// them poison.
func (p *Publisher) learn(s stream.State, read uint64) {
	overhead := len(p.originText)
	if p.cfg.fence(s) != stream.FenceStream {
		overhead += lockstepBytes + len(p.cfg.subjects(s))
	}
	p.rules = s.Rules(p.cfg.Template, p.link.nc.MaxPayload(), overhead)
	p.checked = p.window.stored
	p.judged = read
}

// awaitsCurrentLimit reports whether a pending event is too large by the limits that relay last learned, which may be
// out of date. Before the next epoch calls that event poison, it needs a new connection: a server that reloads its
// configuration does not tell its clients the new max_payload.
func (p *Publisher) awaitsCurrentLimit() bool {
	// Look only at the events that have not passed a check, and were read after relay had asked for the rules.
	for i := max(p.window.stored, p.checked, p.judged) + 1; i <= p.window.read; i++ {
		poison, is := errors.AsType[*outbox.PoisonError](p.Judge(&p.window.at(i).event))
		if is && poison.MessageBytes > 0 {
			return true
		}
	}
	return false
}

// check returns nil if the event with this ordinal obeys the stream's rules, and an *outbox.PoisonError if it can never
// be stored. If the event breaks the rules but was read after relay asked for them (after p.judged), they may have
// changed, and check returns errOutdated. Events come in order, and those up to p.checked have passed already.
func (p *Publisher) check(ordinal uint64) error {
	if ordinal <= p.checked {
		return nil
	}
	err := p.Judge(&p.window.at(ordinal).event)
	switch {
	case err == nil:
		p.checked = ordinal
	case ordinal > p.judged:
		return errOutdated
	}
	return err
}

// reject records that the client library has refused an event which obeys the rules. From then on it is judged like any
// other poison event, and so can be left out. reject returns what check now does.
func (p *Publisher) reject(ordinal uint64, reason string) error {
	p.window.at(ordinal).event.Refuse("the NATS client refuses it: " + reason)
	p.checked = ordinal - 1
	return p.check(ordinal)
}

// Judge returns an *outbox.PoisonError if an event can never be stored, as far as relay can tell without sending it.
func (p *Publisher) Judge(ev *outbox.Event) error { return p.rules.Judge(ev) }

// Poison returns an error for each pending event of a transaction that can never be stored.
func (p *Publisher) Poison(commit pglogrepl.LSN) []*outbox.PoisonError {
	var all []*outbox.PoisonError
	for i := p.window.stored + 1; i <= p.window.read; i++ {
		s := p.window.at(i)
		if s.done || s.event.Position.CommitLSN != commit {
			continue
		}
		if poison, is := errors.AsType[*outbox.PoisonError](p.Judge(&s.event)); is {
			all = append(all, poison)
		}
	}
	return all
}

// told reports whether the operator has told relay to leave out the poison events of the event's transaction.
func (p *Publisher) told(ev *outbox.Event) bool {
	return len(p.cfg.Skip) > 0 && (p.cfg.Skip[outbox.FormatTransaction(p.origin, ev.Position, ev.CommitTime)] ||
		p.cfg.Skip[outbox.FormatPosition(p.origin, ev.Position)])
}

// leaves reports whether an event may have been left out before, and so need not be in the stream.
func (p *Publisher) leaves(s *entry) bool {
	return p.told(&s.event) || p.cfg.Park && p.Judge(&s.event) != nil
}

// Unstorable returns the pending poison events that relay is configured to leave out. The caller records that their
// rows must stay, and then calls [Publisher.LeaveOut]. Either the operator has named all of them in Config.Skip (told),
// or all are left out because of Config.Park: the oldest decides, and the other kind waits for a later call.
func (p *Publisher) Unstorable() (events []*outbox.PoisonError, told bool) {
	// For events after p.judged the rules may be out of date.
	for i := p.window.stored + 1; i <= min(p.window.read, p.judged); i++ {
		s := p.window.at(i)
		if s.done || s.noted || s.open() { // stored or left out, given to LeaveOut already, or possibly in the stream
			continue
		}
		poison, is := errors.AsType[*outbox.PoisonError](p.Judge(&s.event))
		if !is {
			continue
		}
		named := p.told(&s.event)
		leftOut := named || p.cfg.Park
		sameKind := len(events) == 0 || named == told // the first event decides the kind
		if leftOut && sameKind {
			events = append(events, poison)
			told = named
		}
	}
	return events, told
}

// LeaveOut marks events of [Publisher.Unstorable] as noted: the caller has recorded that their rows stay. Publish then
// passes over them, unless they can be stored after all.
func (p *Publisher) LeaveOut(events []*outbox.PoisonError) {
	// The window and the events are both in the order of their positions, so one pass through each matches them.
	for i := p.window.stored + 1; i <= p.window.read; i++ {
		s := p.window.at(i)
		for len(events) > 0 && events[0].Position.Compare(s.event.Position) < 0 {
			events = events[1:]
		}
		if len(events) > 0 && events[0].Position == s.event.Position {
			s.noted = true
		}
	}
}

// leftOut leaves out an event that could not be sent, and reports whether it did. It does so only if why is a poison
// error and LeaveOut has marked the event (noted). The event counts as dropped if the operator has named it, else as
// parked.
func (p *Publisher) leftOut(s *entry, why error) bool {
	if _, is := errors.AsType[*outbox.PoisonError](why); !is || !s.noted {
		return false
	}
	s.done = true
	if p.told(&s.event) {
		p.counts.Dropped++
	} else {
		p.counts.Parked++
	}
	return true
}
