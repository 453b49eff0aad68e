package publisher

import (
	"maps"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// tail holds the ids at the end of the stream, of this slot's events that PostgreSQL may send again. An event counts as
// absent from the stream only when it has been compared with all of them. An id is dropped only when PostgreSQL has
// passed its position. While a rest of the tail is unread, the next Resume continues there and nowhere else.
type tail struct {
	ids         map[stream.Key]place // by the keys of the event ids
	last        outbox.Position      // the highest position in ids
	next        uint64               // the sequence at which the unread rest begins, 0 if there is none
	foreign     uint64               // messages that no relay of this slot wrote
	otherWriter otherWriter          // who wrote the last message that is not this relay's
}

// otherWriter is another writer of the stream, who takes places where this relay's events should go.
type otherWriter int

const (
	writerUnknown otherWriter = iota
	writerRepair              // relay repair, for the same slot
	writerStranger
)

// place is a message that has an event's id: its sequence, and the event that it was made from.
type place struct {
	seq   uint64
	event identity
}

// identity tells an event from others with the same id. Every timeline that has the event has it at the same position.
// Another timeline can have another event at that position, but with another commit time.
type identity struct {
	position  outbox.Position
	committed int64 // microseconds, as PostgreSQL counts
}

func identityOf(ev *outbox.Event) identity { return identity{ev.Position, ev.CommitTime.UnixMicro()} }

func identityIn(m *stream.Message) identity { return identity{m.Position, m.CommittedAt.UnixMicro()} }

// hasRest reports whether a rest of the tail is unread, because there was no room for its ids.
func (t *tail) hasRest() bool { return t.next != 0 }

// passed forgets the ids that PostgreSQL will not send again in this session: it sends events in the order of their
// positions.
func (t *tail) passed(p outbox.Position) {
	if t.ids != nil && p.Compare(t.last) > 0 {
		t.ids = nil
	}
}

// take returns where the tail has an id, and forgets it: an id is used once.
func (t *tail) take(id string) (at place, found bool) {
	if len(t.ids) == 0 {
		return place{}, false
	}
	k := stream.KeyOf(id)
	at, found = t.ids[k]
	delete(t.ids, k)
	return at, found
}

// put adds an id.
func (t *tail) put(id string, at place) {
	if t.ids == nil {
		t.ids = map[stream.Key]place{}
	}
	t.ids[stream.KeyOf(id)] = at
	if at.event.position.Compare(t.last) > 0 {
		t.last = at.event.position
	}
}

// merge adds the ids of a piece of the tail that was read later. That read also tells where the unread rest now begins
// (next), and t.last stays the highest position of all ids.
func (t *tail) merge(later tail) {
	t.next = later.next
	if t.ids == nil {
		t.ids = later.ids
		t.last = later.last
		return
	}
	maps.Copy(t.ids, later.ids)
	if later.last.Compare(t.last) > 0 {
		t.last = later.last
	}
}
