package replication

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/relay/relay/outbox"
)

// stutter returns a few bytes at a time, with timeouts in between.
type stutter struct {
	io.Reader
	random *rand.Rand
}

func (s stutter) Read(p []byte) (int, error) {
	if s.random.IntN(4) == 0 {
		return 0, os.ErrDeadlineExceeded
	}
	return s.Reader.Read(p[:min(len(p), 1+s.random.IntN(300))])
}

// TestFrames_LargeRows: a row is the same whether it is read in pieces or at once.
func TestFrames_LargeRows(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	text := func(most int) string { return strings.Repeat("x", random.IntN(most)) }
	stream := encode(t, walDataAt(1, beginMessage(2, time.Unix(1, 0))),
		walDataAt(0, relationMessage(outboxOID, "outbox", "document", "id", "payload", "topic")),
		walDataAt(0, relationMessage(otherOID, "orders", "id")))
	for range 200 {
		stream = append(stream, encode(t, walDataAt(1, insertMessage(outboxOID, text(3000), text(300), text(3000), "t"+text(300))),
			walDataAt(1, insertMessage(otherOID, text(3000))), walDataAt(1, append([]byte("U"), text(3000)...)))...)
	}
	stream = append(stream, encode(t, walDataAt(1, commitMessage(2, 3)))...)

	read := func(r io.Reader, buffer int) (events []outbox.Event, all int) {
		s := &Session{decoder: newDecoder(t)}
		s.frames = frames{Reader: bufio.NewReaderSize(r, buffer), decoder: s.decoder}
		for {
			kind, body, err := s.frames.next()
			if errors.Is(err, os.ErrDeadlineExceeded) {
				continue
			}
			if errors.Is(err, io.EOF) {
				return events, all
			}
			var ev outbox.Event
			m, err := s.dispatch(kind, body, &ev)
			if err != nil {
				t.Fatal(err)
			}
			if all++; m.Kind == Event {
				events = append(events, ev)
			}
		}
	}
	want, n := read(bytes.NewReader(stream), 1<<20)
	got, m := read(stutter{bytes.NewReader(stream), random}, 512)
	if diff := cmp.Diff(want, got, ignoreInternals, cmp.Comparer(bytes.Equal)); diff != "" || n != m || len(want) != 200 {
		t.Errorf("%d messages, %d events at once, %d messages piece by piece: %.2000s", n, len(want), m, diff)
	}
}

// TestFrames_Malformed: it is a protocol error if the columns of a row do not add up to its length.
func TestFrames_Malformed(t *testing.T) {
	t.Parallel()
	whole := encode(t, walDataAt(1, insertMessage(outboxOID, "a", "t", strings.Repeat("x", 1000))))
	for name, change := range map[string]func([]byte) []byte{
		"a longer column":  func(b []byte) []byte { b[frameHeader+rowHeader+3]++; return b },
		"a binary column":  func(b []byte) []byte { b[frameHeader+rowHeader] = 'b'; return b },
		"a missing column": func(b []byte) []byte { b[frameHeader+rowHeader-1]--; return b },
		"no copy data":     func(b []byte) []byte { b[0] = 'D'; return b },
		"no length":        func([]byte) []byte { return make([]byte, frameHeader) },
	} {
		stream := append(change(bytes.Clone(whole)), whole...)
		f := frames{Reader: bufio.NewReaderSize(bytes.NewReader(stream), 64), decoder: newDecoder(t)}
		if _, _, err := f.next(); !errors.Is(err, errProtocol) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
