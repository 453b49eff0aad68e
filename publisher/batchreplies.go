package publisher

import (
	"bytes"
	"fmt"
	"strconv"
	"strings"
)

// batchReplies writes the reply subjects that make messages a fast-ingest batch:
// https://github.com/nats-io/nats-architecture-and-design/blob/main/adr/ADR-50.md
type batchReplies struct {
	begun      uint64 // counts the batches
	lastNumber uint64 // the number of the last message that was sent in the present batch
	reply      []byte // its first prefix bytes are the same for the whole batch
	prefix     int
}

// batchFlow is the number of messages between two reports of the server; it accepts no larger one.
const batchFlow = 500

// Operations on a batch.
const (
	opStart  = 0
	opAppend = 1
	opLast   = 2
	// opEnd is not stored, so only the stream's leader sees it. The other servers keep the batch open for ten seconds,
	// and one that becomes the leader with a thousand open batches takes no more. Hence opLast wherever possible.
	opEnd = 3
)

// begin begins a batch. name ends in a hyphen, and no other epoch has it.
func (r *batchReplies) begin(inbox, name string) {
	r.begun++
	r.reply = fmt.Appendf(r.reply[:0], "%s.%s%d.%d.fail.", inbox, name, r.begun, batchFlow)
	r.prefix = len(r.reply)
}

// message returns the reply subject of a batch's message, which is valid until the next call.
func (r *batchReplies) message(number uint64, last bool) string {
	switch {
	case last:
		return r.operation(number, opLast)
	case number == 1:
		return r.operation(number, opStart)
	}
	return r.operation(number, opAppend)
}

// end returns the reply subject that ends the batch behind its last message.
func (r *batchReplies) end() string { return r.operation(r.lastNumber+1, opEnd) }

// operation returns <inbox>.<name><batch>.<flow>.fail.<number>.<op>.$FI, of which begin has written the part before the
// number.
func (r *batchReplies) operation(number uint64, op byte) string {
	r.reply = strconv.AppendUint(r.reply[:r.prefix], number, 10)
	r.reply = append(r.reply, '.', '0'+op)
	r.reply = append(r.reply, ".$FI"...)
	return text(r.reply)
}

// batchOf returns the number of the batch in a reply subject.
func batchOf(subject string) uint64 {
	number, _, _ := strings.Cut(subject[strings.LastIndexByte(subject, '-')+1:], ".")
	n, _ := strconv.ParseUint(number, 10, 64) // begin wrote the number
	return n
}

// underway reports whether an answer only reports progress with a batch.
func underway(answer []byte) bool { return bytes.HasPrefix(answer, []byte(`{"type":"ack"`)) }

// premature reports whether an answer tells why a batch ends early. The final answer follows, and until then the server
// may still store messages of the batch.
func premature(answer []byte) bool {
	return bytes.HasPrefix(answer, []byte(`{"type":"err"`)) || bytes.HasPrefix(answer, []byte(`{"type":"gap"`))
}
