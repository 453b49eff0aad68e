package inbox

import (
	"cmp"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/outbox"
)

// Message is a delivered event.
type Message struct {
	ID          string // Nats-Msg-Id, unique to the event
	Subject     string
	AggregateID string // the scope of ordering; "": none
	Sequence    int64  // number inside the aggregate, from 1; 0: none
	Position    string // Relay-Position; "" if no relay published the message
	CommittedAt time.Time
	Header      nats.Header
	Data        []byte

	Stream         string
	StreamSequence uint64
}

// Carrier returns the headers in the form in which an [outbox.Writer] with Inject wrote them. OpenTelemetry finds its
// trace context there:
//
//	ctx = otel.GetTextMapPropagator().Extract(ctx, m.Carrier())
func (m *Message) Carrier() outbox.Carrier {
	c := make(outbox.Carrier, len(m.Header))
	for name := range m.Header {
		c[name] = m.Header.Get(name)
	}
	return c
}

// delivery is a message on its way through the workers. Its fields belong to whoever was handed it.
type delivery struct {
	Message
	msg        jetstream.Msg // nil if the event comes from a table
	lane       string        // the same for events that keep their order
	place      int64         // in inbox_held; 0: the event does not come from there
	bytes      int           // of its payload, as the lanes have counted it
	number     uint64        // of the delivery, among all of the consumer
	deliveries uint64        // of this message
	stored     time.Time     // by the broker's clock
	extended   time.Time     // when its ack deadline was extended last; only extendOlder uses it
	attempts   int           // that failed
	pauses     int           // between its attempts so far
	handled    bool          // the last attempt called the handler; otherwise the event is a duplicate
	discarded  bool          // instead, the last attempt found that it precedes the service's start
	buried     bool          // its handler has committed and then failed, so it is in inbox_dead; see attempt.go
	collided   bool          // its id belongs to a different event, so it is set aside under a substitute; see bury
	noteRead   bool          // its note in inbox_dead was looked for; see adoptEnds
	ends       int           // how many processes ended while they handled the event

	waitingSince time.Time // for an event with a lower number; zero: it has never waited

	awaitsHandler atomic.Bool // it waits for a newer replica; a census reads that while a worker has the event
}

// receive makes a delivery of a JetStream message, and assigns it the lane of its aggregate. Each earlier delivery of
// the message counts as a failed attempt.
func receive(msg jetstream.Msg) (*delivery, error) {
	meta, err := msg.Metadata()
	if err != nil {
		return nil, fmt.Errorf("message on %s: %w", msg.Subject(), err)
	}
	d := &delivery{
		Message: Message{
			Subject: msg.Subject(), Header: msg.Headers(), Data: msg.Data(),
			Stream: meta.Stream, StreamSequence: meta.Sequence.Stream,
		},
		msg:        msg,
		number:     meta.Sequence.Consumer,
		deliveries: meta.NumDelivered,
		stored:     meta.Timestamp,
		extended:   time.Now(),
		attempts:   int(meta.NumDelivered) - 1,
	}
	d.readHeaders()
	// A message without an aggregate gets a lane of its own. The prefixes keep the two kinds of names apart.
	d.lane = "a" + d.AggregateID
	if d.AggregateID == "" {
		d.lane = "m" + strconv.FormatUint(d.StreamSequence, 10)
	}
	return d, nil
}

func (m *Message) readHeaders() {
	m.ID = m.Header.Get(outbox.HeaderMsgID)
	m.AggregateID = m.Header.Get(outbox.HeaderAggregateID)
	m.Position = m.Header.Get(outbox.HeaderPosition)
	m.Sequence, _ = strconv.ParseInt(m.Header.Get(outbox.HeaderSequence), 10, 64) // malformed: none
	m.CommittedAt, _ = time.Parse(time.RFC3339Nano, m.Header.Get(outbox.HeaderCommittedAt))
}

// fromHeld reports whether the event was loaded from inbox_held.
func (d *delivery) fromHeld() bool { return d.place != 0 }

// recordID returns the event_id of the event's claim: its id, or else the substitute that bury gives it.
func (d *delivery) recordID() string {
	if storableID(d.ID) {
		return d.ID
	}
	return inboxrow.Unnamed(d.Stream, d.StreamSequence)
}

// rank orders the events of a lane.
func (d *delivery) rank() uint64 { return cmp.Or(uint64(d.place), d.StreamSequence) }

// pin returns the id that JetStream gives to the pinned process.
func (d *delivery) pin() string { return d.Header.Get("Nats-Pin-Id") }

// numbered reports whether the event has a number in its aggregate.
func (m *Message) numbered() bool { return m.AggregateID != "" && m.Sequence > 0 }
