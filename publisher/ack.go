package publisher

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// Pauses lists the codes with which an epoch can end.
func Pauses() []finding.Code {
	return []finding.Code{
		finding.Refused, finding.NoResponders, finding.Sequence, finding.OtherStream, finding.Answer, finding.Timeout,
		finding.Connection, finding.Permission, finding.Gap,
	}
}

// EpochError is the reason why an epoch ended. A message without an answer may be stored or not: the next epoch finds
// out.
type EpochError struct {
	Code    finding.Code // one of Pauses; empty if the stream knows the id already: then publishing does not pause
	Refusal int          // JetStream's err_code, 0 if it gave none
	Text    string       // what the other side said
	Subject string       // of the oldest event in flight; empty if there was none
	EventID string       // of the same event

	otherWriter otherWriter // who took the event's place, if that is the fault
	duplicate   bool        // JetStream has acked the message as a duplicate: the stream knows the id already
	original    uint64      // with duplicate: the sequence of the message that has the id
	staged      bool        // a cluster has the id, but no message with it
	routine     bool        // the next epoch may begin without a pause, but only once until an ack arrives
	final       bool        // no further answer will come, so epoch.settle need not wait
	otherDomain bool        // an ack from another JetStream domain
	cause       error
}

func (e *EpochError) Error() string {
	s := e.Text
	switch {
	case e.full():
		s = "the stream is full: " + e.Text
	case e.Subject != "":
		s = fmt.Sprintf("publish to %s: %s", e.Subject, e.Text)
	}
	if e.Refusal != 0 {
		s += fmt.Sprintf(" (%d)", e.Refusal)
	}
	return s
}

func (e *EpochError) Unwrap() error { return e.cause }

// fix returns what an operator can do about the epoch's end, empty if the fault passes by itself. In the first three
// cases another message has taken the sequence where the event should go.
func (e *EpochError) fix() string {
	switch {
	case e.taken() && e.otherWriter == writerRepair:
		return ""
	case e.taken() && e.otherWriter == writerStranger:
		return "another publisher writes into the stream: " + stream.OwnStream + "; relay doctor tells how to share it"
	case e.taken():
		return "relay doctor" // says who writes into the stream
	}
	switch e.Code {
	case finding.Refused:
		if e.Refusal == codeAccountFull {
			return "raise the account's storage limit, or remove streams and messages: relay doctor shows the usage"
		}
		if e.Refusal == codeServerFull {
			return "the NATS server has reached its own storage limit: raise max_file_store (max_memory_store for a stream in " +
				"memory) in its configuration and restart it, or remove other streams"
		}
		if e.Refusal == codeStoreFailed {
			return "make room: relay status names what is full; if it names nothing, look at the server's disk and log"
		}
		return "look at the stream's limits and state (nats stream info), and at the server's log"
	case finding.NoResponders:
		return "check that the stream exists, listens to the subject and has a leader: relay status"
	case finding.Timeout:
		return "check the network and the NATS servers\n" + stream.FullDiskFix
	case finding.Permission:
		return stream.PermissionFix
	case finding.OtherStream, finding.Answer:
		return "something else listens to the subject: give it to this stream alone"
	default:
		return ""
	}
}

// JetStream error codes, https://github.com/nats-io/nats-server/blob/main/server/errors.json
const (
	codeAccountFull      = 10002
	codeServerFull       = 10023 // "insufficient resources"
	codeMessageTooLarge  = 10054 // over the stream's max_msg_size
	codeHeaderTooLarge   = 10097
	codeWrongSequence    = 10071 // the place is taken
	codeStoreFailed      = 10077 // has many causes; one is a record over the store's own limit
	codeIDInProcess      = 10158
	codeFenceBusy        = 10164 // a cluster has a proposal with the same subject fence
	codeAtomicIncomplete = 10176 // also says that too many are open, before NATS 2.14
	codeAtomicHeader     = 10177 // the server does not support one of relay's headers in an atomic batch
	codeAtomicTooLarge   = 10199
	codeAtomicDuplicate  = 10201 // does not say which message
	codeAtomicTooMany    = 10210 // batches are open
)

// Repair reports whether a repair of the slot has taken the place. It leaves the stream to the relay soon.
func (e *EpochError) Repair() bool { return e.taken() && e.otherWriter == writerRepair }

// taken reports whether another message has the place where the event should go.
func (e *EpochError) taken() bool { return e.Code == finding.Sequence }

// poison reports whether the refusal means that this message can never be stored.
func (e *EpochError) poison() bool {
	switch e.Refusal {
	case codeMessageTooLarge, codeHeaderTooLarge:
		return true
	case codeStoreFailed: // this one cause has no code of its own, only a text
		return e.Text == "message too large"
	}
	return false
}

// full reports whether a limit of the whole stream refuses every event. JetStream has no code of its own for that.
func (e *EpochError) full() bool {
	return e.Refusal == codeStoreFailed && (e.Text == "maximum bytes exceeded" || e.Text == "maximum messages exceeded")
}

// ackParser reads JetStream's answers to messages. Nearly all are acks: one prefix and a number.
type ackParser struct {
	stream string
	domain string // as the stream's server tells it
	prefix []byte
}

func newAckParser(stream, domain string) *ackParser {
	prefix := fmt.Sprintf(`{"stream":%q,"seq":`, stream)
	if domain != "" {
		prefix = fmt.Sprintf(`{"stream":%q,"domain":%q,"seq":`, stream, domain)
	}
	return &ackParser{stream: stream, domain: domain, prefix: []byte(prefix)}
}

// parse returns the sequence in an ack. Any other answer ends the epoch, unless it is from another JetStream domain.
// The usual ack, such as {"stream":"OUTBOX","seq":42}, is read by hand, which costs no allocation.
func (p *ackParser) parse(m *nats.Msg) (uint64, *EpochError) {
	if rest, ok := bytes.CutPrefix(m.Data, p.prefix); ok {
		const digits = 19 // any number of 19 digits fits into a uint64; a longer one is left to the decoder below
		var seq uint64
		i := 0
		for ; i < min(len(rest), digits) && rest[i] >= '0' && rest[i] <= '9'; i++ {
			seq = seq*10 + uint64(rest[i]-'0')
		}
		if i > 0 && i+1 == len(rest) && rest[i] == '}' {
			return seq, nil
		}
	}
	return p.decode(m)
}

// decode reads a JetStream answer as JSON, for parse. It returns the sequence if the answer is this stream's ack of a
// stored message, and otherwise an *EpochError that classifies the answer. A duplicate ack is such an error, too.
func (p *ackParser) decode(m *nats.Msg) (uint64, *EpochError) {
	if len(m.Data) == 0 && m.Header.Get("Status") == "503" {
		return 0, &EpochError{
			Code: finding.NoResponders, Text: "no stream listens to this subject, or it has no leader at the moment",
		}
	}
	var answer struct {
		Type      string           `json:"type"` // only in reports about a batch
		Stream    string           `json:"stream"`
		Domain    string           `json:"domain"`
		Seq       uint64           `json:"seq"`
		Duplicate bool             `json:"duplicate"`
		Error     *stream.APIError `json:"error"`
	}
	err := json.Unmarshal(m.Data, &answer)
	switch {
	case err == nil && answer.Type == "gap":
		return 0, &EpochError{Code: finding.Gap, Text: "some messages of a batch did not reach the stream's leader"}
	case err != nil || answer.Error == nil && answer.Stream == "":
		return 0, &EpochError{Code: finding.Answer, Text: "something answered that is not JetStream", cause: err}
	case answer.Error != nil:
		return 0, refusalOf(answer.Error)
	case answer.Domain != p.domain: // domains separate names and the API, not subjects
		return 0, &EpochError{
			Code: finding.OtherStream, otherDomain: true,
			Text: fmt.Sprintf("stream %s in JetStream domain %q stores the events of stream %s in domain %q",
				answer.Stream, answer.Domain, p.stream, p.domain),
		}
	case answer.Stream != p.stream:
		return 0, &EpochError{
			Code: finding.OtherStream,
			Text: fmt.Sprintf("stream %s took it at sequence %d, not %s", answer.Stream, answer.Seq, p.stream),
		}
	case answer.Duplicate && answer.Seq == 0: // how NATS 2.10 says codeIDInProcess
		return 0, &EpochError{Code: finding.Refused, Text: "duplicate message id is in process", staged: true}
	case answer.Duplicate:
		return 0, &EpochError{
			duplicate: true, original: answer.Seq,
			Text: fmt.Sprintf("the stream has an event with this id already, at sequence %d", answer.Seq),
		}
	}
	return answer.Seq, nil
}

// refusalOf classifies the error with which JetStream has refused a message.
func refusalOf(refusal *stream.APIError) *EpochError {
	failure := &EpochError{Code: finding.Refused, Refusal: refusal.ErrCode, Text: refusal.Description, cause: refusal}
	switch refusal.ErrCode {
	case codeWrongSequence, codeFenceBusy:
		failure.Code = finding.Sequence
	case codeAtomicTooLarge, codeAtomicDuplicate:
		failure.routine = true
	case codeIDInProcess:
		failure.staged = true
	}
	return failure
}

// publishError turns an error of the client library into an *outbox.PoisonError or an *EpochError.
func publishError(err error, ev *outbox.Event) error {
	switch {
	case errors.Is(err, nats.ErrMaxPayload), errors.Is(err, nats.ErrBadSubject), errors.Is(err, nats.ErrBadHeaderMsg):
		return ev.Poison(err.Error())
	}
	return &EpochError{Code: finding.Connection, Text: err.Error(), Subject: ev.Subject, EventID: ev.ID, cause: err}
}
