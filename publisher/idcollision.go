package publisher

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// idCollision compares an event with a message that has its id. The id alone proves nothing. A table with numbers for
// ids can use one twice, after a TRUNCATE or a failover that lost transactions. Another outbox can have the same
// numbers. And whoever may publish can use an id before its event comes.
type idCollision struct {
	ordinal uint64 // of the event
	event   outbox.Event
	seq     uint64 // of the message
	acked   bool   // JetStream has acked the event as a duplicate, so the id counts even if the message is gone

	// The result of compare.
	gone   bool   // the stream no longer has the message
	reason string // why the message is not the event; "" if it is
}

// nextCollision returns an id collision if the stream has a message with the id of the oldest event that is still to be
// sent, so that the two must be compared; otherwise nil. With a collision the next epoch begins without asking for L,
// so nextCollision sets p.stream.LastSeq to the last sequence that relay knows.
func (p *Publisher) nextCollision() *idCollision {
	// Resume reads the tail in a new session, after a lost connection, or if it is unknown what the last epoch has stored.
	storedUnknown := p.ended == nil || !p.ended.streamKnown()
	resumeReadsTail := p.fresh || storedUnknown || p.link.dead.Load()
	if resumeReadsTail {
		return nil
	}
	for i := p.window.stored + 1; i <= p.window.read; i++ {
		switch s := p.window.at(i); {
		case s.sameIDAt != 0:
			p.stream.LastSeq = p.last
			// If the event is the suspect, the last epoch has failed on it, with a duplicate ack.
			return &idCollision{ordinal: i, event: s.event, seq: s.sameIDAt, acked: i == p.suspect}
		case !s.done:
			return nil
		}
	}
	return nil
}

// compare reads the message that has the event's id, and finds out whether it is that event. It sets c.gone if the
// stream no longer has the message, c.reason if the message is another event, and neither if it is the same one.
func (c *idCollision) compare(ctx context.Context, r *tailReader) error {
	m, err := r.At(ctx, c.seq)
	// Unless a duplicate ack has named the sequence, it is from the tail, and may have another message by now.
	replaced := err == nil && !c.acked && m.EventID != c.event.ID
	if errors.Is(err, stream.ErrNoMessage) || replaced {
		c.gone = true
		return nil
	}
	if err != nil {
		return err
	}
	// It is the very event if this slot's relay wrote it, with the same position and commit time.
	if r.own(&m) && identityIn(&m) == identityOf(&c.event) {
		return nil
	}
	if bytes.Equal(m.Payload, c.event.Payload) && (m.Subject == c.event.Subject || r.Stream.SubjectTransform) {
		return nil // the row was inserted again
	}
	c.reason = c.usedTwice(&m)
	return nil
}

// usedTwice returns the reason for refusing the event, whose id the message m has with other content.
func (c *idCollision) usedTwice(m *stream.Message) string {
	from := "a message that no relay wrote"
	if m.FromRelay() {
		from = fmt.Sprintf("the event at %q", outbox.FormatPosition(m.Origin, m.Position))
	}
	return fmt.Sprintf("its id is used twice: the stream has it at sequence %d, in %s, with other content; "+
		"insert the event again with an id of its own, then leave this one out", c.seq, from)
}

// decide settles an event whose id the stream has, by the result of compare: the event becomes poison, is sent, makes a
// repair pause, or counts as stored. c.gone means that the message with the id was removed, and c.acked that JetStream
// has acked the event as a duplicate.
func (p *Publisher) decide(c *idCollision) {
	s := p.window.at(c.ordinal)
	s.sameIDAt = 0
	switch {
	case c.reason != "": // the message is another event
		s.event.RefuseID(c.reason)
	case c.gone && !c.acked: // nothing shows that the event is stored: it is sent, and the duplicate window decides
	case c.gone && p.repairing() && !s.doubtful:
		// A repair is there to restore the removed message, unless a consumer may have had it (doubtful). So it
		// pauses until the stream has forgotten the id.
		p.remembered = true
	default: // the message is the event, or it is gone and JetStream's duplicate ack has to do
		p.countDuplicate(s, c)
	}
}

// countDuplicate marks the event of an id collision as stored, at the sequence of the message that has its id.
func (p *Publisher) countDuplicate(s *entry, c *idCollision) {
	s.done = true
	s.uncompared = c.gone
	s.sequence = c.seq
	p.counts.Duplicates++
	p.unlogged++
}

// logDuplicates logs one line for all events that count as stored because the stream knew their ids.
func (p *Publisher) logDuplicates() {
	if p.unlogged > 0 {
		p.log.Warn("the stream has had these events before: they count as stored", "code", finding.EventsKnown, "events", p.unlogged)
		p.unlogged = 0
	}
}
