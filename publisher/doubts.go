package publisher

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// ErrReplay is the error of a Resume after a deferred read-back has found another message in place of an event, or
// another stream. That event has left the window, so the session must end: PostgreSQL then sends it again.
var ErrReplay = errors.New("an event that was read back late is not in the stream")

// doubts are the events whose placements could not be read back, because JetStream's API does not answer. Publishing
// needs only the stream's leader, so it goes on, with one message in flight, whose ack proves it. Hence no new
// placement arises, and there are never more doubts than a window has events. An event in doubt leaves the window, but
// has no receipt and is not confirmed.
//
// A placement enters unread when its read-back is deferred. popInDoubt moves it to events when its event leaves the
// window. tendDoubts reads it late, and resolve removes it if it holds.
type doubts struct {
	unread  []placement   // whose events are still in the window; the end of the epoch drops them
	cause   error         // why they are unread
	events  []doubt       // that have left the window, oldest first; the end of the session drops them
	created time.Time     // when the stream was created that has acked the first of events
	void    bool          // a late read has found that stream recreated, or too short for their sequences
	reading chan readBack // gets the result of this epoch's late read; nil if none runs
	refuted []refutation  // by the last late read; kept until recall gives them to the next session
}

// doubt is an event that has left the window although its placement is unread.
type doubt struct {
	placement
	ordinal uint64
	of      outbox.Event // a copy, for Config.Stored once the placement holds
}

// refutation is a placement whose sequence has another message.
type refutation struct {
	placement
	sameID bool // that message has the event's id
}

func (d *doubts) any() bool { return len(d.unread)+len(d.events) > 0 }

// Proved returns the largest n such that the session's events 1..n may be confirmed. Only with [Config.DeferReadBacks]
// can that be less than Stored.
func (p *Publisher) Proved() uint64 {
	if len(p.doubts.events) > 0 {
		return p.doubts.events[0].ordinal - 1
	}
	return p.window.stored
}

// popInDoubt handles the window's oldest event, which was acked at this sequence, if JetStream's API has not answered
// the read-back that was to prove that. It moves the event from the window to the events in doubt, which get no receipt
// and are not confirmed until they are read back, and returns true. For any other event it does nothing.
func (p *Publisher) popInDoubt(sequence uint64) bool {
	d := &p.doubts
	if len(d.unread) == 0 || d.unread[0].seq != sequence { // d.unread is in the order of the sequences
		return false
	}
	if len(d.events) == 0 { // the first event in doubt: the late read must find this same stream
		d.created = p.stream.Created
		d.void = false
		p.log.Warn("stored events cannot be read back: sending one at a time, and confirming none until they are read",
			"code", finding.ReadBackDeferred, "reason", d.cause, "fix", "restore JetStream's API: nats server report jetstream")
	}
	ordinal := p.window.stored + 1
	d.events = append(d.events, doubt{placement: d.unread[0], ordinal: ordinal, of: p.window.at(ordinal).event})
	d.unread = d.unread[1:]
	p.window.pop()
	return true
}

// tendDoubts repeats the read-back of the events in doubt: those that were acked while JetStream's API did not answer.
// It applies the result of such a late read, if one has finished. If events are still in doubt and no read runs, it
// begins one for all of them beside the loop, unless the epoch has failed.
func (p *Publisher) tendDoubts(e *epoch) {
	d := &p.doubts
	if len(d.reading) > 0 { // the channel holds a result; it is nil while no read runs
		result := <-d.reading
		d.reading = nil
		p.resolve(e, result)
	}
	if len(d.events) == 0 || d.reading != nil || e.failed.Load() != nil {
		return
	}
	d.beginLateRead(e)
}

// beginLateRead reads all events in doubt back, beside the loop. The result arrives in d.reading.
func (d *doubts) beginLateRead(e *epoch) {
	placements := make([]placement, len(d.events))
	for i := range d.events {
		placements[i] = d.events[i].placement
	}
	reading := make(chan readBack, 1)
	created := d.created
	d.reading = reading
	e.spawn(func(ctx context.Context) {
		reading <- e.readLate(ctx, placements, created)
		e.wake()
	})
}

// resolve applies the result of a late read-back of the events in doubt. If it has found all its events at their
// sequences, they are reported as stored and cease to be in doubt, so they may be confirmed. Otherwise the epoch fails,
// and d.refuted and d.void keep the cause, from which replay tells the next Resume whether the session must end.
func (p *Publisher) resolve(e *epoch, result readBack) {
	d := &p.doubts
	d.refuted = result.refuted
	d.void = result.void
	if result.failure != nil {
		e.fail(result.failure)
		return
	}
	// The read was of the oldest events. Others may have come into doubt since it began.
	for i := range d.events[:result.read] {
		if ev := &d.events[i]; p.cfg.Stored != nil {
			p.cfg.Stored(&ev.of, &p.stream, ev.seq)
		}
	}
	d.events = slices.Delete(d.events, 0, result.read)
	if len(d.events) == 0 {
		d.events = nil
		p.log.Info("the events are read back: confirming and sending batches again")
	}
}

const readLateEvery = time.Second

// readLate repeats a deferred read-back until JetStream's API has answered for all placements, which are in the order
// of their sequences. created is the creation time of the stream that acked them: if that stream was recreated or has
// become too short, the result is void. When the epoch ends, readLate gives up with an empty result.
func (e *epoch) readLate(ctx context.Context, placements []placement, created time.Time) readBack {
	r := e.reader
	for {
		s, err := stream.Inspect(ctx, r.Conn, r.Domain, r.Stream.Name)
		if err == nil {
			// readBack counts a missing message as stored and since removed. That holds only in the same, whole stream.
			sameHistory := s.Created.Equal(created) && s.LastSeq >= placements[len(placements)-1].seq
			if !sameHistory {
				failure := &EpochError{Code: finding.Sequence, Text: "the stream has lost messages, or is another one"}
				return readBack{void: true, failure: failure}
			}
			if result := e.readBack(ctx, placements, 0); len(result.unread) == 0 {
				return result
			}
		}
		select {
		case <-ctx.Done():
			return readBack{}
		case <-time.After(readLateEvery):
		}
	}
}

// replay returns an ErrReplay if the late read-back has shown that an event in doubt may not be in the stream. Such an
// event has left the window, so only a new session, in which PostgreSQL sends it again, can store it.
func (d *doubts) replay() error {
	switch {
	case len(d.events) == 0:
	case d.void:
		return fmt.Errorf("%w: the stream has lost messages, or is another one", ErrReplay)
	case len(d.refuted) > 0:
		first := d.refuted[0]
		return fmt.Errorf("%w: another message has sequence %d of event %q", ErrReplay, first.seq, first.id)
	}
	return nil
}

// recall tells a new session's tail about the refuted placements whose sequence has another message with the event's
// id. PostgreSQL sends such an event again, and it is then compared with that message. JetStream's duplicate ack would
// lead to the same comparison, but the duplicate window may have passed. The places have no commit time, and so are
// never taken for the event itself.
func (d *doubts) recall(t *tail) {
	for _, r := range d.refuted {
		if _, has := t.ids[stream.KeyOf(r.id)]; r.sameID && !has {
			t.put(r.id, place{r.seq, identity{position: r.event.position}})
		}
	}
	d.refuted = nil
}
