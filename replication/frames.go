package replication

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/outbox"
)

// frames cuts the server's bytes into messages. It returns a message that fits the buffer without a copy. A larger
// message can only be a row, of up to a gigabyte: frames reads it column by column, and keeps only what an event can
// need. A streamed row is kept whole, because its relation is not decoded yet.
type frames struct {
	*bufio.Reader
	decoder *outbox.Decoder

	streamed bool // the next message is inside a stream block
	room     int  // the size of the largest row that can be kept there

	// State of the large row that is being read. A read may end early between any two bytes.
	row      []byte // the part that is kept
	skip     int    // bytes to discard next
	want     int    // bytes to append to row after that
	rest     int    // bytes of the message after these
	columns  int    // of the row
	column   int    // the next one
	consumed int    // bytes of all large messages so far, for progress
}

// errNoRoom means that a streamed row is larger than frames.room. The next call skips it, and returns only its
// beginning.
var errNoRoom = errors.New("no room for a streamed row")

const (
	frameHeader  = 1 + 4 // type, length
	columnHeader = 1 + 4 // type, length
	rowHeader    = walDataHeader + insertLength
)

// The types of a column in an Insert message. A NULL has neither a length nor a value.
const (
	columnNull = 'n'
	columnText = 't'
)

// next returns the type and the body of the next message. The body is valid until the next call. A message that fits
// the read buffer is returned from there; a larger one is read in parts, into f.row. After a timeout the next call
// continues with the same message.
func (f *frames) next() (kind byte, body []byte, err error) {
	if f.row == nil { // no large message is partly read
		head, err := f.Peek(frameHeader)
		if err != nil {
			return 0, nil, err
		}
		size := 1 + int(binary.BigEndian.Uint32(head[1:])) // the length does not count the type byte
		if size < frameHeader {
			return 0, nil, errProtocol
		}
		if size <= f.Size() {
			frame, err := f.Peek(size)
			if err != nil {
				return 0, nil, err
			}
			_, err = f.Discard(size) // the bytes stay until more are read
			return frame[0], frame[frameHeader:], err
		}
		if err := f.begin(size); err != nil {
			return 0, nil, err
		}
	}
	return f.nextLarge()
}

// nextLarge reads the rest of the large message that begin has begun, and returns what is kept of it.
func (f *frames) nextLarge() (kind byte, body []byte, err error) {
	for {
		if err := f.fill(); err != nil {
			return 0, nil, err
		}
		if f.column == f.columns {
			break
		}
		if err := f.nextColumn(); err != nil {
			return 0, nil, err
		}
	}
	if f.rest != 0 {
		return 0, nil, errProtocol
	}
	body = f.row
	f.row = nil
	return wireCopyData, body, nil
}

// begin starts on a message of size bytes, which is larger than the read buffer. It copies the fixed part into f.row,
// and plans what fill does with the f.rest bytes after it: discard them, keep them, or leave them to
// nextColumn. It returns errNoRoom for a row of a streamed transaction that is larger than f.room.
func (f *frames) begin(size int) error {
	head, err := f.Peek(frameHeader + rowHeader)
	if err != nil {
		return err
	}
	body := head[frameHeader:]
	if head[0] != wireCopyData || body[0] != pglogrepl.XLogDataByteID {
		return errProtocol
	}
	f.row = bytes.Clone(body)
	f.rest = size
	f.discard(len(head))
	f.column = 0
	f.columns = 0
	switch {
	case body[walDataHeader] != msgInsert: // no event needs the rest
		f.discard(f.rest)
	case !f.streamed: // nextColumn decides about each column
		f.columns = int(binary.BigEndian.Uint16(body[rowHeader-2:]))
	case size > f.room:
		f.discard(f.rest)
		return errNoRoom
	default: // a streamed row is kept whole
		f.row = slices.Grow(f.row, f.rest)
		f.keep(f.rest)
	}
	return nil
}

// skipLargeRows makes next treat each further large row as a streamed one that has no room: it returns errNoRoom, and
// skips the row unparsed, whichever format it has.
func (f *frames) skipLargeRows() {
	f.streamed = true
	f.room = 0
}

// discard marks the next n bytes of the message as not needed. It reads nothing: fill does.
func (f *frames) discard(n int) {
	f.skip += n
	f.rest -= n
}

// keep marks the next n bytes of the message for f.row, which must have the capacity. It reads nothing: fill does.
func (f *frames) keep(n int) {
	f.want = n
	f.rest -= n
}

// fill reads the next bytes of a large message, as begin or nextColumn has planned: it discards f.skip bytes, and then
// appends f.want bytes to f.row, which has the capacity for them. It counts both down, so after a timeout the next call
// continues.
func (f *frames) fill() error {
	n, err := f.Discard(f.skip)
	f.skip -= n
	f.consumed += n
	for err == nil && f.want > 0 {
		end := len(f.row)
		n, err = f.Read(f.row[end : end+f.want])
		f.row = f.row[:end+n]
		f.want -= n
		f.consumed += n
	}
	return err
}

// nextColumn reads the header of a large row's next column, and appends a header to f.row. It plans whether fill then
// discards the value, or appends it too. A value is kept only if an event needs it, and it is short enough.
func (f *frames) nextColumn() error {
	head, err := f.Peek(1)
	if err != nil {
		return err
	}
	if head[0] == columnNull {
		f.row = append(f.row, columnNull)
		f.column++
		f.discard(1)
		return nil
	}
	if head, err = f.Peek(columnHeader); err != nil {
		return err
	}
	length := int(binary.BigEndian.Uint32(head[1:]))
	if head[0] != columnText || length > f.rest-columnHeader {
		return errProtocol
	}
	relation := binary.BigEndian.Uint32(f.row[walDataHeader+1:])
	most := f.decoder.MostBytes(relation, f.column)
	f.column++
	f.discard(columnHeader)
	f.planValue(head, length, most)
	return nil
}

// planValue appends a header for a column of text to f.row, and plans whether fill discards the value's length bytes or
// keeps them. head is the server's header, and most the longest value that an event can use.
func (f *frames) planValue(head []byte, length, most int) {
	switch {
	case most == 0: // no event needs the column, so it becomes a NULL
		f.row = append(f.row, columnNull)
		f.discard(length)
	case length > most: // too long for any event, so the decoder gets only the length
		f.row = append(append(f.row, outbox.LeftOut), head[1:]...)
		f.discard(length)
	default:
		// Reserve room for the other columns too, so that the row is not copied again.
		const others = 1 << 20 // more than all columns but the payload
		f.row = append(slices.Grow(f.row, min(f.rest, length+others)+columnHeader), head...)
		f.keep(length)
	}
}

// progress changes with each byte of an incomplete message.
func (f *frames) progress() int { return f.consumed + f.Buffered() }

// byteReader reads one byte at a time, so that its user reads nothing beyond the message that it waits for.
type byteReader struct{ io.Reader }

func (r byteReader) Read(p []byte) (int, error) { return r.Reader.Read(p[:min(1, len(p))]) }
