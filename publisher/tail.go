package publisher

import (
	"context"
	"errors"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// tailReader reads the messages of this slot at the end of the stream. Stream.LastSeq is L.
type tailReader struct {
	stream.Reader
	origin    outbox.Origin
	confirmed pglogrepl.LSN
	repairLSN pglogrepl.LSN // the events of a repair committed before this LSN; 0: this is no repair
	disputed  uint64        // up to this sequence, another writer's message may have displaced a pending event
	room      int           // the most ids that read keeps

	short bool // the stream begins behind messages that the confirmed LSN may not cover; start sets it
}

// repairing reports whether the tail is read for a repair, and not for a relay.
func (r *tailReader) repairing() bool { return r.repairLSN != 0 }

// own reports whether a relay of this slot wrote the message.
func (r *tailReader) own(m *stream.Message) bool { return m.FromRelay() && m.Origin == r.origin }

// covered reports whether the position is below the confirmed LSN, so that PostgreSQL does not send its event again.
func (r *tailReader) covered(p outbox.Position) bool { return p.CommitLSN < r.confirmed }

// matters reports whether the message can be an event that is still to be sent.
//
// The messages of a repair count too, because PostgreSQL can forget confirmations when it crashes. Then a relay sends
// again what a repair has stored meanwhile, or the other way round. The position of a repaired event is at or after its
// commit, so the confirmed LSN tells for both kinds of message whether PostgreSQL can send the event again.
func (r *tailReader) matters(m *stream.Message) bool {
	if !m.From(r.origin) {
		return false
	}
	if r.repairing() && !m.Origin.Repair() { // a relay's message from a later commit is no event of this repair
		return m.Position.CommitLSN <= r.repairLSN
	}
	return !r.covered(m.Position)
}

// start returns the sequence at which the tail begins: one at or before the first message of this slot that the
// confirmed LSN does not cover. It steps back from the last message, doubling the step, until it meets a message of
// this slot that is covered. If it meets none in a stream that has lost its beginning, it sets r.short.
func (r *tailReader) start(ctx context.Context) (uint64, error) {
	first := max(r.Stream.FirstSeq, 1)
	m, err := r.Last(ctx)
	end := min(m.Sequence, r.Stream.LastSeq)
	for from, step := end, uint64(1); ; step *= 2 {
		switch {
		case errors.Is(err, stream.ErrNoMessage): // nothing from there on: step further back
		case err != nil:
			return 0, err
		case m.Sequence <= r.Stream.LastSeq && r.own(&m) && r.covered(m.Position):
			return m.Sequence + 1, nil
		}
		if from <= first {
			// No step has met a covered message, so the tail is the whole stream. If the stream has lost its beginning,
			// that may have had uncovered messages, too.
			r.short = first > 1
			return first, nil
		}
		from = end - min(step, end-first)
		m, err = r.Next(ctx, from)
	}
}

// extend returns the last sequence of relay's subjects, 0 if they have no message, and moves L there if that is later:
// a fence must not vouch for a message that relay has not read (I9).
func (r *tailReader) extend(ctx context.Context) (uint64, error) {
	m, err := r.Last(ctx)
	if errors.Is(err, stream.ErrNoMessage) {
		return 0, nil
	}
	r.Stream.LastSeq = max(r.Stream.LastSeq, m.Sequence)
	return m.Sequence, err
}

// thinned reports whether the stream's own rules may have removed messages of the tail that begins at a sequence.
func (r *tailReader) thinned(from uint64) bool {
	s := r.Stream
	beginningGone := r.short || s.FirstSeq > from
	holes := s.Messages+s.FirstSeq <= s.LastSeq // it has fewer messages than sequences
	makesHoles := s.MaxMsgsPerSubject > 0 || s.Retention != "limits"
	return beginningGone || holes && makesHoles
}

// read scans the tail from a sequence to L. pending has the ordinals of the pending events by their ids, and found
// returns, by ordinal, the messages of the whole tail that have those ids. t has the ids of the other messages whose
// events may still come, as far as there is room; t.next is where the rest begins, which is read later. t also counts
// the messages of other writers.
func (r *tailReader) read(
	ctx context.Context, from uint64, pending map[stream.Key]uint64,
) (t tail, found map[uint64]place, err error) {
	t.ids = map[stream.Key]place{}
	found = map[uint64]place{}
	err = r.Scan(ctx, from, r.Stream.LastSeq, func(m stream.Message) bool {
		t.noteWriter(&m, r.origin.Slot)
		k := stream.KeyOf(m.EventID)
		at := place{seq: m.Sequence, event: identityIn(&m)}
		ordinal, isPending := pending[k]
		// Whoever wrote it, a message with a pending event's id may have made the server skip that event in a batch.
		displaced := isPending && m.Sequence <= r.disputed
		switch {
		case !r.matters(&m) && !displaced: // it is no event that may still have to be sent
			return true
		case isPending:
			found[ordinal] = at
		case len(t.ids) < r.room:
			t.keepID(k, at, m.Position)
		case !t.hasRest(): // the first id for which there is no room
			t.next = m.Sequence
		}
		// Once there is no room for ids, the scan goes on only for the pending events that it has not found.
		return !t.hasRest() || len(found) < len(pending)
	})
	return t, found, err
}

// noteWriter notes who wrote a message of the tail, unless that was the slot's relay.
func (t *tail) noteWriter(m *stream.Message, slot string) {
	switch {
	case !m.Of(slot):
		t.foreign++
		t.otherWriter = writerStranger
	case m.Origin.Repair():
		t.otherWriter = writerRepair
	}
}

// keepID keeps the id of a message whose event may still come. t.last stays the highest position of all ids.
func (t *tail) keepID(id stream.Key, at place, position outbox.Position) {
	t.ids[id] = at
	if position.Compare(t.last) > 0 {
		t.last = position
	}
}
