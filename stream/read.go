package stream

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/outbox"
)

// Message is a stored message, with the values of relay's headers.
type Message struct {
	Sequence     uint64
	Subject      string
	StoredAt     time.Time // by the broker's clock
	EventID      string    // empty without the header
	Origin       outbox.Origin
	Position     outbox.Position
	CommittedAt  time.Time // by PostgreSQL's clock; zero without the header
	AggregateID  string
	Repaired     bool // a repair sent the event
	PayloadBytes int
	Payload      []byte      // nil if only the headers were read
	Header       nats.Header // of a message that was read alone
}

// FromRelay reports whether a relay wrote the message: it has an event id and a position.
func (m *Message) FromRelay() bool { return m.Origin != outbox.Origin{} && m.EventID != "" }

// Of reports whether a relay or a repair of the slot wrote the message.
func (m *Message) Of(slot string) bool {
	return m.FromRelay() && strings.TrimSuffix(m.Origin.Slot, outbox.RepairSuffix) == strings.TrimSuffix(slot, outbox.RepairSuffix)
}

// From reports whether a relay or a repair of exactly this slot wrote the message: slots of other clusters can have the
// same name.
func (m *Message) From(o outbox.Origin) bool { return m.Of(o.Slot) && m.Origin.System == o.System }

// read sets the message's fields from relay's headers. A header that is missing or malformed leaves its fields zero.
func (m *Message) read(h nats.Header) {
	m.EventID = header(h, outbox.HeaderMsgID)
	m.AggregateID = header(h, outbox.HeaderAggregateID)
	m.Repaired = header(h, outbox.HeaderRepaired) != ""
	if origin, position, err := outbox.ParsePosition(header(h, outbox.HeaderPosition)); err == nil {
		m.Origin = origin
		m.Position = position
	}
	if at, err := time.Parse(time.RFC3339Nano, header(h, outbox.HeaderCommittedAt)); err == nil {
		m.CommittedAt = at
	}
}

func header(h nats.Header, name string) string { // unlike Get it does not change the name
	if v := h[name]; len(v) > 0 {
		return v[0]
	}
	return ""
}

// Reader reads messages from the leader of a stream.
type Reader struct {
	Conn     *nats.Conn
	Domain   string // of JetStream
	Stream   State
	Subjects string // a filter for all methods but At
	Bodies   bool   // Scan reads the payloads, too, and so takes a request for each message
	// Small promises that [State.Small] holds for every message that is read. Across a leaf node that saves a consumer
	// for each.
	Small bool
	// OnRefusal is called if the server refuses Scan a temporary consumer. Scan then continues with a request for each
	// message, which is far slower. It may be nil.
	OnRefusal func(error)
}

// ErrNoMessage is the error of a request for a message that does not exist.
var ErrNoMessage = errors.New("no message there")

// codeNoMessage is JetStream's err_code for ErrNoMessage.
const codeNoMessage = 10037

// query asks for one message: the one at Seq, the next one from Seq on that matches Next, or the last one that matches
// Last.
type query struct {
	Seq  uint64 `json:"seq,omitempty"`
	Next string `json:"next_by_subj,omitempty"`
	Last string `json:"last_by_subj,omitempty"`

	once bool // the answer can take long, and a repeated request would make the server do the work again
}

// At returns the message at a sequence, whatever its subject.
func (r *Reader) At(ctx context.Context, seq uint64) (Message, error) {
	return r.get(ctx, query{Seq: seq})
}

// Next returns the first message at a sequence or after it.
func (r *Reader) Next(ctx context.Context, seq uint64) (Message, error) {
	return r.get(ctx, query{Seq: max(seq, 1), Next: r.Subjects})
}

// Last returns the last message.
func (r *Reader) Last(ctx context.Context) (Message, error) {
	last, err := r.get(ctx, query{Last: r.Subjects})
	if r.Subjects != ">" || !errors.Is(err, ErrNoMessage) {
		return last, err
	}
	// For ">" the server looks only at the stream's last sequence, and somebody may have deleted the message there.
	// These two filters together match the same subjects.
	for _, subjects := range []string{"*", "*.>"} {
		m, err := r.get(ctx, query{Last: subjects})
		if err != nil && !errors.Is(err, ErrNoMessage) {
			return Message{}, err
		}
		if m.Sequence > last.Sequence {
			last = m
		}
	}
	if last.Sequence == 0 {
		return Message{}, ErrNoMessage
	}
	return last, nil
}

func (r *Reader) get(ctx context.Context, q query) (Message, error) {
	if l := r.Stream.Leaf; l != nil && !r.Small && !l.noConsumers.Load() {
		if m, err := r.readAcrossLeaf(ctx, q); !errors.Is(err, errNoConsumers) {
			return m, err
		}
	}
	return r.request(ctx, q)
}

// request reads one message with STREAM.MSG.GET, and returns ErrNoMessage if none fits the query.
func (r *Reader) request(ctx context.Context, q query) (Message, error) {
	var answer struct {
		Message struct {
			Seq     uint64    `json:"seq"`
			Subject string    `json:"subject"`
			Header  []byte    `json:"hdrs"`
			Data    []byte    `json:"data"`
			Time    time.Time `json:"time"`
		} `json:"message"`
	}
	err := apiRequest(ctx, r.Conn, r.Domain, "STREAM.MSG.GET."+r.Stream.Name, q, &answer)
	if refusal, is := errors.AsType[*APIError](err); is && refusal.ErrCode == codeNoMessage {
		return Message{}, ErrNoMessage
	}
	if err != nil {
		return Message{}, r.failed(err)
	}
	stored := answer.Message
	m := Message{
		Sequence: stored.Seq, Subject: stored.Subject, StoredAt: stored.Time,
		Payload: stored.Data, PayloadBytes: len(stored.Data),
	}
	if h, err := nats.DecodeHeadersMsg(stored.Header); err == nil { // relay's headers can always be decoded
		m.Header = h
		m.read(h)
	}
	return m, nil
}

func (r *Reader) failed(err error) error {
	return explain(fmt.Errorf("read stream %q: %w", r.Stream.Name, err))
}

const (
	shortScan    = 8                // for so few messages, single requests are faster than a consumer
	firstPiece   = 64               // messages that are read singly after a consumer has stalled
	scanPatience = 3 * time.Second  // for the creation of the consumer, and for each message
	scanLifetime = 10 * time.Second // of a consumer that was not deleted
	scanBatch    = 5000             // messages that are requested and not yet read
	scanPrefix   = "relay-scan-"    // of the names of the consumers
)

// errScanStalled is a failure of a consumer that a new consumer need not have.
var errScanStalled = errors.New("the consumer has stalled")

// Scan calls visit for the messages from one sequence to another, in order, until visit returns false. Without Bodies
// they may have no payload.
func (r *Reader) Scan(ctx context.Context, from, to uint64, visit func(Message) (more bool)) error {
	cursor := &scanCursor{next: from, visit: visit}
	short := to < from || to-from < shortScan
	allowsConsumer := r.Stream.Retention == "limits" // other streams may allow no second consumer
	if r.Bodies || !allowsConsumer || short {
		return r.singly(ctx, from, to, cursor.take)
	}
	return r.scanByConsumers(ctx, cursor, to)
}

// scanCursor is how far a scan has come, so that it can continue there after a failure.
type scanCursor struct {
	visit   func(Message) (more bool)
	next    uint64 // the first sequence that is still to be read
	stopped bool   // visit has returned false
}

// take visits a message, and moves the cursor behind it.
func (c *scanCursor) take(m Message) (more bool) {
	c.next = m.Sequence + 1
	c.stopped = !c.visit(m)
	return !c.stopped
}

// scanByConsumers scans from the cursor to a sequence through a temporary consumer. If that stalls, as after the death
// of a node, it reads a piece of the range with single requests, and tries a new consumer: single requests are far too
// slow for the whole rest of a large stream. The piece grows with each stall in a row. Any other failure leaves no
// choice but single requests, since some users may not create a consumer.
func (r *Reader) scanByConsumers(ctx context.Context, c *scanCursor, to uint64) error {
	for piece := uint64(firstPiece); ; piece *= 4 {
		began := c.next
		before := r.Conn.LastError()
		err := r.consume(ctx, c.next, to, c.take)
		if err == nil || c.stopped || ctx.Err() != nil {
			return err
		}
		r.reportRefusal(err, before)
		if c.next-began > piece { // this consumer has worked for a while, so its stall begins a new series
			piece = firstPiece
		}
		end := to
		if errors.Is(err, errScanStalled) && to-c.next > piece {
			end = c.next + piece
		}
		if singlyErr := r.singly(ctx, c.next, end, c.take); singlyErr != nil {
			return errors.Join(singlyErr, err)
		}
		if c.stopped || end == to {
			return nil
		}
		c.next = end + 1
	}
}

// singly calls take for the messages from one sequence to another, until take returns false. It reads each message with
// a request of its own.
func (r *Reader) singly(ctx context.Context, from, to uint64, take func(Message) bool) error {
	for from <= to {
		m, err := r.Next(ctx, from)
		if errors.Is(err, ErrNoMessage) || err == nil && m.Sequence > to {
			return nil
		}
		if err != nil {
			return err
		}
		if !take(m) {
			return nil
		}
		from = m.Sequence + 1
	}
	return nil
}

// consume calls take for the messages from one sequence to another, until take returns false. It reads only their
// headers, through a temporary consumer. If that delivers nothing for scanPatience, the error is an errScanStalled.
func (r *Reader) consume(ctx context.Context, from, to uint64, take func(Message) bool) error {
	// Ask the leader for the last message: a consumer on a lagging replica would report its end too early.
	last, err := r.Last(ctx)
	to = min(to, last.Sequence)
	if errors.Is(err, ErrNoMessage) || err == nil && to < from {
		return nil
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	patience := time.AfterFunc(scanPatience, func() {
		cancel(fmt.Errorf("%w: it delivered nothing for %s", errScanStalled, scanPatience))
	})
	defer patience.Stop()
	consumer, err := r.createUnlessRefused(ctx, from)
	if err != nil {
		return r.failed(err)
	}
	defer r.deleteConsumer(ctx, consumer.Name)
	messages, err := r.subscribe(consumer)
	if err != nil {
		return r.failed(err)
	}
	defer messages.stop()
	for {
		patience.Reset(scanPatience)
		raw, about, err := messages.next(ctx)
		if err != nil {
			return r.failed(err)
		}
		if about.Sequence.Stream < from { // a consumer on a lagging replica can begin earlier than it was asked to
			continue
		}
		m := headersOnly(raw, about)
		if m.Sequence > to || !take(m) || m.Sequence == to {
			return nil
		}
	}
}

// headersOnly converts a delivery of a scan's consumer, which has the size of the payload in place of the payload.
func headersOnly(raw *nats.Msg, about *nats.MsgMetadata) Message {
	m := Message{Sequence: about.Sequence.Stream, Subject: raw.Subject, StoredAt: about.Timestamp}
	m.PayloadBytes, _ = strconv.Atoi(header(raw.Header, nats.MsgSize)) // the server adds this header
	m.read(raw.Header)
	return m
}

// createUnlessRefused is createConsumer, but gives up as soon as the server refuses a subject to this user.
func (r *Reader) createUnlessRefused(ctx context.Context, from uint64) (*jetstream.ConsumerInfo, error) {
	ctx, stop := refusable(ctx, r.Conn)
	defer stop()
	consumer, err := r.createConsumer(ctx, from)
	if err != nil { // after a refusal or a stall, err only says that the context has ended
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	return consumer, nil
}

// createConsumer creates the temporary consumer of a scan. It delivers the headers of the reader's subjects from a
// sequence on, and needs no acks.
func (r *Reader) createConsumer(ctx context.Context, from uint64) (*jetstream.ConsumerInfo, error) {
	js, err := jetstream.NewWithAPIPrefix(r.Conn, apiPrefix(r.Domain))
	if err != nil {
		return nil, err
	}
	consumer, err := js.CreateOrUpdateConsumer(ctx, r.Stream.Name, jetstream.ConsumerConfig{
		Name: scanPrefix + rand.Text()[:11], HeadersOnly: true, FilterSubject: r.Subjects,
		DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: max(from, 1),
		AckPolicy: jetstream.AckNonePolicy, MemoryStorage: true, Replicas: 1, InactiveThreshold: scanLifetime,
	})
	if err != nil {
		return nil, err
	}
	return consumer.CachedInfo(), nil
}

// deleteConsumer frees the consumer's place in the account's quota. After the end of ctx it still sends the request.
func (r *Reader) deleteConsumer(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, askEvery)
	defer cancel()
	ctx, stop := refusable(ctx, r.Conn)
	defer stop()
	// After a failure the consumer expires by its InactiveThreshold.
	_ = apiRequest(ctx, r.Conn, r.Domain, "CONSUMER.DELETE."+r.Stream.Name+"."+name, nil, &struct{}{})
}
