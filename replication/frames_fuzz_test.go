package replication

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/relay/relay/outbox"
)

// FuzzFrames: however the bytes arrive, each message ends where its length says, and a row that is read column by
// column decodes to the same event as the whole row.
func FuzzFrames(f *testing.F) {
	frame := func(message []byte) []byte {
		data, err := walDataAt(1, message).Encode(nil)
		if err != nil {
			f.Fatal(err)
		}
		return data
	}
	long := strings.Repeat("x", 70)
	row := frame(insertMessage(outboxOID, long, "1", long, "t"))
	f.Add(bytes.Repeat(row, 2), uint64(1))
	f.Add(append(frame(insertMessage(otherOID, long)), row...), uint64(2))
	f.Add(append(frame([]byte("U"+long)), frame(commitMessage(2, 3))...), uint64(3))
	f.Fuzz(func(t *testing.T, data []byte, seed uint64) {
		decoder := newDecoder(t)
		if err := decoder.Relation(relationMessage(outboxOID, "outbox", "document", "id", "payload", "topic")); err != nil {
			t.Fatal(err)
		}
		source := bytes.NewReader(data)
		cut := frames{Reader: bufio.NewReaderSize(stutter{source, rand.New(rand.NewPCG(seed, 0))}, 64), decoder: decoder}
		for {
			kind, body, err := cut.next()
			switch {
			case errors.Is(err, os.ErrDeadlineExceeded):
				continue
			case errors.Is(err, io.EOF), errors.Is(err, errProtocol):
				return
			case err != nil:
				t.Fatal(err)
			}
			size := 1 + int(binary.BigEndian.Uint32(data[1:]))
			if read := len(data) - source.Len() - cut.Buffered(); read != size || kind != data[0] {
				t.Fatalf("read %d bytes of type %q, want %d of type %q", read, kind, size, data[0])
			}
			whole := data[frameHeader:size]
			if data = data[size:]; size <= cut.Size() && !bytes.Equal(body, whole) {
				t.Fatalf("read %q, want %q", body, whole)
			}
			if size > cut.Size() && whole[walDataHeader] == 'I' {
				sameEvent(t, decoder, body[walDataHeader:], whole[walDataHeader:])
			}
		}
	})
}

func sameEvent(t *testing.T, decoder *outbox.Decoder, kept, whole []byte) {
	t.Helper()
	var got, want outbox.Event
	_, gotErr := decoder.Insert(kept, &got)
	_, wantErr := decoder.Insert(whole, &want)
	poison := got.Check(outbox.Limits{}) != nil && want.Check(outbox.Limits{}) != nil // an oversized column is not kept
	if (gotErr == nil) != (wantErr == nil) || !poison && !reflect.DeepEqual(got, want) {
		t.Fatalf("decoded %+v, %v, want %+v, %v", got, gotErr, want, wantErr)
	}
}
