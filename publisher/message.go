package publisher

import (
	"slices"
	"strconv"
	"time"
	"unsafe"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/outbox"
)

// message is the one message that an epoch fills and sends again and again: PublishMsg has copied its bytes when it
// returns.
type message struct {
	msg    nats.Msg
	origin string

	// The values of the headers in msg, one each, so that an event costs no allocation for them.
	id, relayID, expected, position, committedAt, aggregateID, sequence [1]string

	committed             time.Time // the time in committedAt
	number, positionBytes []byte    // the bytes of expected and position
	extra                 []string  // names of the headers that only this event has
	values                []string  // their first values, so that those cost no allocation either
}

func (m *message) init(reply, origin string) {
	m.origin = origin
	m.msg = nats.Msg{Reply: reply, Header: nats.Header{}}
}

// expect sets the stream fence.
func (m *message) expect(last uint64) {
	m.number = strconv.AppendUint(m.number[:0], last, 10)
	m.set(nats.ExpectedLastSeqHdr, &m.expected, text(m.number))
}

// of fills the epoch's one reused message with an event's subject, headers and payload, and returns it. The message is
// valid until the next call.
func (m *message) of(ev *outbox.Event) *nats.Msg {
	m.removeAdded()
	m.setRelayHeaders(ev)
	m.addEventHeaders(ev)
	m.msg.Subject = ev.Subject
	m.msg.Data = ev.Payload
	return &m.msg
}

// removeAdded removes the headers that add gave to the previous event.
func (m *message) removeAdded() {
	for _, name := range m.extra {
		delete(m.msg.Header, name)
	}
	m.extra = m.extra[:0]
	m.values = m.values[:0]
}

// setRelayHeaders sets the headers that relay makes from an event's fields. Each has a field of m for its value.
func (m *message) setRelayHeaders(ev *outbox.Event) {
	m.set(outbox.HeaderMsgID, &m.id, ev.ID)
	m.positionBytes = outbox.AppendPosition(m.positionBytes[:0], m.origin, ev.Position)
	m.set(outbox.HeaderPosition, &m.position, text(m.positionBytes))
	if !ev.CommitTime.Equal(m.committed) { // otherwise the header of the previous event still holds
		m.committed = ev.CommitTime
		m.set(outbox.HeaderCommittedAt, &m.committedAt, ev.CommitTime.Format(time.RFC3339Nano))
	}
	m.set(outbox.HeaderAggregateID, &m.aggregateID, ev.AggregateID)
	m.set(outbox.HeaderSequence, &m.sequence, ev.Sequence)
}

// addEventHeaders gives the message the headers that the event lists.
func (m *message) addEventHeaders(ev *outbox.Event) {
	relayID := ""
	for _, h := range ev.Headers {
		switch {
		case h.Name == outbox.HeaderID: // all events of a set-up have it or none has, so it is set, not added
			relayID = h.Value
		case h.Name == "Status" && len(ev.Payload) == 0:
			// nats.go would take the message for a status message of the server, and never pass it to a consumer.
			m.add("status", h.Value)
		default:
			m.add(h.Name, h.Value)
		}
	}
	m.set(outbox.HeaderID, &m.relayID, relayID)
}

// add adds a header for the present event only: it lists the name in m.extra, for removeAdded.
// The value goes into the reused slice m.values, so that it costs no allocation.
func (m *message) add(name, value string) {
	if earlier, repeated := m.msg.Header[name]; repeated {
		m.msg.Header[name] = append(earlier, value)
		return
	}
	m.values = append(m.values, value)
	// The header's slice is one element of values. Clip makes a repeated header copy it, and not overwrite the next.
	m.msg.Header[name] = slices.Clip(m.values[len(m.values)-1:])
	m.extra = append(m.extra, name)
}

// set sets a header whose value is kept in field; an empty value removes it. The map changes only if the header comes
// or goes.
func (m *message) set(name string, field *[1]string, value string) {
	switch {
	case field[0] == "" && value != "":
		m.msg.Header[name] = field[:]
	case field[0] != "" && value == "":
		delete(m.msg.Header, name)
	}
	field[0] = value
}

// text returns a string over bytes that will change. Use it only in a message for PublishMsg, which copies it.
func text(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
