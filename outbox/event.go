package outbox

import (
	"fmt"
	"strings"
	"time"
	"unicode/utf8"
)

// Headers of a message. Names that start with Nats- or Relay- are never taken from a row.
const (
	HeaderMsgID       = "Nats-Msg-Id"
	HeaderID          = "Relay-Id" // the id again, for frameworks that hide Nats- headers: see [Layout.WithIDHeader]
	HeaderPosition    = "Relay-Position"
	HeaderCommittedAt = "Relay-Committed-At"
	HeaderAggregateID = "Relay-Aggregate-Id"
	HeaderSequence    = "Relay-Sequence"
	HeaderRepaired    = "Relay-Repaired" // the event may come behind later ones of its aggregate
)

// MaxHeaderBytes is the server's limit for the whole header block of a message (nats-server: error 10097).
const MaxHeaderBytes = 65535

// EventOverhead is an estimate of the memory of an event without payload, headers and id, in bytes.
const EventOverhead = 200

// Event is one outbox row, ready to become a message. It owns its strings and bytes: they stay valid when the next row
// is decoded.
type Event struct {
	Table      *Table // that the row is in; nil before the event is written
	Position   Position
	CommitTime time.Time // by the server's clock

	ID          string // Nats-Msg-Id, a function of the row alone (I6)
	Subject     string
	AggregateID string // "" when NULL or absent
	Sequence    string // decimal, "" when NULL or absent
	Headers     []Header
	Payload     []byte

	fault       string // why the event can never be stored, "" if it can
	faultyPart  string // see PoisonError.Part
	headerBytes int    // of Headers, on the wire
	stamp       Stamp
	idReused    bool // see PoisonError.IDReused
	createdAt   int64
}

// Header is one header line of a message.
type Header struct{ Name, Value string }

// Size returns how many bytes of the window the event takes.
func (e *Event) Size() int { return len(e.Payload) + e.headerBytes + len(e.ID) + EventOverhead }

// Limits are what [Event.Check] needs to know about the size of a message.
type Limits struct {
	MessageBytes int // of headers and payload: the smaller of the server's max_payload and the stream's max_msg_size; 0: no limit
	OriginBytes  int // of the origin in Relay-Position
}

// PoisonError is the error of an event that can never be stored, whatever the broker does.
type PoisonError struct {
	Table      *Table // as in [Event]
	ID         string
	Subject    string
	Position   Position
	CommitTime time.Time
	Reason     string
	// Part is the part of the event that breaks a rule: PartSubject, or one of [Parts]. It is empty if only Reason says
	// so.
	Part string
	// MessageBytes is the size of a well-formed event's message if that is over the limit, and otherwise 0.
	MessageBytes int
	// Fix is what lets the stream store the event as it is, one step a line. It is empty if relay knows of nothing.
	Fix string
	// IDReused means that the stream has another event with this id.
	IDReused bool
}

// PartSubject is the [PoisonError.Part] of a subject, which can come from several columns.
const PartSubject = "subject"

func (e *PoisonError) Error() string {
	at := ""
	if e.Position != (Position{}) { // zero before the event is written
		at = " at " + e.Position.String()
	}
	return fmt.Sprintf("event id=%q subject=%q%s can never be stored: %s", e.ID, e.Subject, at, e.Reason)
}

// Poison returns the error of an event that can never be stored, with the reason.
func (e *Event) Poison(reason string) *PoisonError {
	return &PoisonError{
		Table: e.Table, ID: e.ID, Subject: e.Subject, Position: e.Position, CommitTime: e.CommitTime, Reason: reason, IDReused: e.idReused,
	}
}

// Refuse notes that the event can never be stored, for a reason that only the broker knew.
func (e *Event) Refuse(reason string) {
	e.fault = reason
	e.faultyPart = ""
}

// RefuseID is [Event.Refuse] for an event whose id another one has.
func (e *Event) RefuseID(reason string) {
	e.Refuse(reason)
	e.idReused = true
}

// blame notes the fault of a part, if there is one and it is the event's first.
func (e *Event) blame(part, fault string) {
	if fault != "" && e.fault == "" {
		e.fault = fault
		e.faultyPart = part
	}
}

func (e *Event) poisonIn(part, reason string) *PoisonError {
	poison := e.Poison(reason)
	poison.Part = part
	return poison
}

// judge checks id, aggregate id, sequence and headers, and sets e.Headers from headers, the text of their column. The
// event keeps the first fault for Check to report, which may be subjectFault, the caller's result for the subject.
// Sizes are left to Check, because they depend on the broker.
func (e *Event) judge(subjectFault string, headers []byte) {
	idFault := valueFault("its id", e.ID)
	if e.ID == "" {
		idFault = "its id is NULL or empty"
	}
	e.blame(ColumnID, idFault)
	e.blame(PartSubject, subjectFault)
	e.blame(ColumnAggregateID, valueFault("its aggregate id", e.AggregateID))
	e.blame(ColumnSequence, valueFault("its sequence", e.Sequence))
	if headers == nil {
		return
	}
	var fault string
	e.Headers, fault = parseHeaders(headers)
	e.blame(ColumnHeaders, fault)
	for _, h := range e.Headers {
		e.headerBytes += len(h.Name) + len(h.Value) + len(": \r\n")
	}
}

// Check returns a *PoisonError if the event can never be stored within the limits. The relay checks an event before it
// publishes, a writer before the commit.
func (e *Event) Check(l Limits) error {
	if e.fault != "" {
		return e.poisonIn(e.faultyPart, e.fault)
	}
	header := e.wireHeaderBytes(l.OriginBytes)
	if header > MaxHeaderBytes {
		return e.poisonIn(ColumnHeaders, fmt.Sprintf("its headers have up to %d bytes, over the server's limit of %d", header, MaxHeaderBytes))
	}
	if size := header + len(e.Payload); l.MessageBytes > 0 && size > l.MessageBytes {
		poison := e.poisonIn(ColumnPayload, fmt.Sprintf("headers and payload have up to %d bytes, over the limit of %d (the smaller of the server's "+
			"max_payload and the stream's max_msg_size)", size, l.MessageBytes))
		poison.MessageBytes = size
		return poison
	}
	return nil
}

// wireHeaderBytes returns an upper bound for the message's header block. It counts all digits that a number can have if
// the number is only known later.
func (e *Event) wireHeaderBytes(originBytes int) int {
	const (
		frame    = len("NATS/1.0\r\n") + len("\r\n")
		line     = len(": ") + len("\r\n")
		expected = line + len("Nats-Expected-Last-Sequence") + 20 // the digits of a uint64
		position = line + len(HeaderPosition) + len(" FFFFFFFF/FFFFFFFF 4294967295")
		moment   = line + len(HeaderCommittedAt) + len("2006-01-02T15:04:05.999999999Z")
	)
	n := frame + expected + position + originBytes + moment + line + len(HeaderMsgID) + len(e.ID) + e.headerBytes
	if e.AggregateID != "" {
		n += line + len(HeaderAggregateID) + len(e.AggregateID)
	}
	if e.Sequence != "" {
		n += line + len(HeaderSequence) + len(e.Sequence)
	}
	return n
}

// valueFault returns why a value cannot be sent, or "". The client library would trim outer blanks, and turn CR and LF
// into blanks. A changed id would belong to another event.
func valueFault(what, v string) string {
	switch {
	case strings.IndexByte(v, '\r') >= 0, strings.IndexByte(v, '\n') >= 0:
		return what + " has a line break"
	case !utf8.ValidString(v):
		return what + " is not UTF-8"
	case v != "" && (blank(v[0]) || blank(v[len(v)-1])):
		return what + " begins or ends with a blank"
	}
	return ""
}

func blank(c byte) bool { return c == ' ' || c == '\t' || c == '\v' || c == '\f' }

// headerDelimiters are the printable bytes that the client library refuses in a header name: it wants an HTTP token.
const headerDelimiters = `"(),/:;<=>?@[\]{}`

// headerNameFault returns why a row cannot have a header of this name, or "". A name must be an HTTP token, and must
// not begin with Nats- or Relay-, in any case.
func headerNameFault(name string) string {
	if name == "" {
		return "it has a header without a name"
	}
	for i := 0; i < len(name); i++ {
		if c := name[i]; c <= ' ' || c >= 0x7f || strings.IndexByte(headerDelimiters, c) >= 0 {
			return fmt.Sprintf("the header name %q has a byte that is not allowed: %q", name, name[i:i+1])
		}
	}
	if reservedHeader(name) {
		return fmt.Sprintf("the header %q is reserved: names that start with Nats- or Relay- steer the stream", name)
	}
	return ""
}

// reservedHeader reports whether a header's name begins with Nats- or Relay-, in any case.
func reservedHeader(name string) bool {
	prefix := strings.ToLower(name[:min(len("relay-"), len(name))]) // as long as the longer reserved prefix
	return strings.HasPrefix(prefix, "nats-") || prefix == "relay-"
}
