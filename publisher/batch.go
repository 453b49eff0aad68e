package publisher

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/outbox"
)

// batches writes the reply subjects of an epoch's messages where the stream takes fast-ingest batches. An epoch sends
// the pending events as one batch. The server stops at the first message that it cannot store, so nothing can be stored
// behind a gap, whoever else writes. One batch is in flight at a time, and it has one ack, with the sequence of its
// last message. The predicted sequence proves the place of that message; for the others see claim.
//
// The last message of a batch is marked as the last. The protocol also has a separate message that ends a batch, but
// only the stream's leader sees that message: the other servers keep the batch open for ten seconds, and a server that
// becomes the leader with a thousand open batches takes no more.
//
// The protocol: https://github.com/nats-io/nats-architecture-and-design/blob/main/adr/ADR-50.md
type batches struct {
	inbox string // the reply subjects up to the number of the batch
	begun uint64 // counts the batches

	size     uint64 // messages in the open batch; 0: none is open
	bytes    int    // in the open batch
	maxBytes int

	number uint64 // of the last message in its batch
	op     int64  // the last one written into reply
	reply  []byte // the reply subject of a message; the first prefix bytes are the same for the whole batch
	prefix int
	end    nats.Msg // the message that ask returns
}

const (
	maxBatch  = 2048 // messages: a quarter of the default window, so that relay reads the next ones meanwhile
	batchPart = 16   // a batch has at most this part of the window's bytes: a slow network must not look like a dead one
	batchFlow = 500  // messages between two reports of the server; it accepts no larger number
)

// Operations on a batch.
const (
	opStart  = 0
	opAppend = 1
	opLast   = 2
	opEnd    = 3 // this message is not stored, and only the stream's leader sees it
)

func newBatches(inbox string, maxBytes int) *batches {
	// The last token of the inbox and a number name a batch: no other writer uses the same name.
	return &batches{inbox: inbox + inbox[strings.LastIndexByte(inbox, '.'):] + "-", maxBytes: maxBytes}
}

// room reports whether a batch of up to limit messages has room for a message behind next.
func (b *batches) room(next *outbox.Event, limit uint64) bool {
	return b.size+1 < min(limit, maxBatch) && b.bytes+next.Size() < b.maxBytes
}

// next returns the reply subject of the next message. last marks it as the last of its batch.
func (b *batches) next(last bool) string {
	if b.size == 0 {
		b.begun++
		b.bytes = 0
		b.reply = fmt.Appendf(b.reply[:0], "%s%d.%d.fail.", b.inbox, b.begun, batchFlow)
		b.prefix = len(b.reply)
	}
	switch {
	case last:
		return b.operation(b.size+1, opLast)
	case b.size == 0:
		return b.operation(1, opStart)
	}
	return b.operation(b.size+1, opAppend)
}

func (b *batches) operation(number uint64, op int64) string {
	b.op = op
	b.reply = strconv.AppendUint(b.reply[:b.prefix], number, 10)
	b.reply = append(b.reply, '.')
	b.reply = strconv.AppendInt(b.reply, op, 10)
	b.reply = append(b.reply, ".$FI"...)
	return text(b.reply)
}

// add notes that the message was sent.
func (b *batches) add(ev *outbox.Event, last bool) {
	b.end.Subject = ev.Subject
	b.size++
	b.number = b.size
	b.bytes += ev.Size()
	if last {
		b.size = 0
	}
}

// ask returns the message that ends the last batch. The server answers it when the whole batch is stored; if the batch
// had its ack already, the server no longer knows the batch and answers with an error.
func (b *batches) ask() *nats.Msg {
	if b.op != opEnd {
		b.operation(b.number+1, opEnd)
	}
	b.end.Reply = text(b.reply)
	return &b.end
}

// of returns the number of the batch that an answer belongs to, from the answer's subject. It is safe beside the loop.
func (b *batches) of(subject string) uint64 {
	number, _, _ := strings.Cut(subject[min(len(b.inbox), len(subject)):], ".")
	n, _ := strconv.ParseUint(number, 10, 64) // next wrote the number
	return n
}

// underway reports whether an answer only reports progress with a batch.
func underway(answer []byte) bool { return bytes.HasPrefix(answer, []byte(`{"type":"ack"`)) }

// premature reports whether an answer tells why a batch ends early. The final answer follows, and until then the server
// may still store messages of the batch.
func premature(answer []byte) bool {
	return bytes.HasPrefix(answer, []byte(`{"type":"err"`)) || bytes.HasPrefix(answer, []byte(`{"type":"gap"`))
}
