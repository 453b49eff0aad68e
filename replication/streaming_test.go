package replication

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/relay/relay/outbox"
)

func streamStart(xid uint32, first bool) []byte {
	b := binary.BigEndian.AppendUint32([]byte{'S'}, xid)
	if first {
		return append(b, 1)
	}
	return append(b, 0)
}

func streamStop() []byte { return []byte{'E'} }

func streamAbort(xid, subxact uint32) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32([]byte{'A'}, xid), subxact)
}

func streamCommit(xid uint32, commitLSN pglogrepl.LSN) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{'c'}, xid), commitMessage(commitLSN, commitLSN+1)[1:]...)
}

// inBlock returns a message of protocol 1 as a (sub)transaction streams it.
func inBlock(xid uint32, message []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{message[0]}, xid), message[1:]...)
}

func rowOf(xid uint32, id string) []byte { return inBlock(xid, insertMessage(outboxOID, id, "t", "p")) }

// openStreaming starts a session with protocol 2, whose server sends these pgoutput messages and then a keepalive.
func openStreaming(t *testing.T, messages ...[]byte) (*Session, *server) {
	t.Helper()
	srv, cfg := newServer(t, testDSN)
	s, err := Open(t.Context(), cfg, Config{Slot: "relay", Publication: "relay", Streaming: true}, newDecoder(t))
	if err != nil {
		t.Fatal(err)
	}
	srv.next(t)
	if start := srv.next(t).(*pgproto3.Query).String; !strings.Contains(start, "proto_version '2', streaming 'on'") {
		t.Errorf("it starts with %s", start)
	}
	for _, m := range messages {
		srv.send(t, walDataAt(0, m))
	}
	srv.send(t, keepaliveAt(0x99, false))
	return s, srv
}

// transcript describes the results of Next up to the keepalive or the first error.
func transcript(s *Session) string {
	var words []string
	for {
		var ev outbox.Event
		switch m, err := s.Next(time.Now().Add(time.Second), &ev); {
		case errors.Is(err, ErrUnverified):
			return strings.Join(append(words, fmt.Sprint("verify", s.Unverified())), " ")
		case errors.As(err, new(*StreamingError)):
			return strings.Join(append(words, "fallback"), " ")
		case err != nil:
			return strings.Join(append(words, err.Error()), " ")
		case m.Kind == Keepalive, m.Kind == None:
			return strings.Join(words, " ")
		case m.Kind == Begin:
			words = append(words, fmt.Sprint("begin", s.XID()))
		case m.Kind == Event:
			words = append(words, fmt.Sprintf("%s@%d.%d", ev.ID, uint64(ev.Position.CommitLSN), ev.Position.Index))
		case m.Kind == Commit:
			words = append(words, fmt.Sprint("end", uint64(m.EndLSN)))
		}
	}
}

// Each case has the server's messages, and the transcript of what the session makes of them:
//
//	begin1       the Begin of transaction 1; those that are not streamed all have the id 777
//	a@30.1       the event with id a, commit LSN 30, and index 1 in its transaction
//	end31        a Commit with end LSN 31, which is always the commit LSN plus 1 here
//	verify[2 3]  ErrUnverified: the caller must check these subtransactions
//	fallback     a StreamingError, after which the caller goes on without streaming
func TestStreaming(t *testing.T) {
	t.Parallel()
	relation, stop := outboxRelation(), streamStop()
	swapped := relationMessage(outboxOID, "outbox", "topic", "id", "payload")
	whole := func(commit pglogrepl.LSN, messages ...[]byte) [][]byte {
		return slices.Concat([][]byte{beginMessage(commit, time.Time{})}, messages, [][]byte{commitMessage(commit, commit+1)})
	}
	large := inBlock(1, insertMessage(outboxOID, "large", "t", strings.Repeat("x", MaxHeldBytes*2/3)))
	for name, c := range map[string]struct {
		messages [][]byte
		want     string
	}{
		"commit order": {slices.Concat(
			[][]byte{streamStart(1, true), inBlock(1, relation), rowOf(1, "a"), stop, streamStart(2, true), inBlock(2, relation), rowOf(2, "b"), stop},
			whole(10, relation, insertMessage(outboxOID, "c", "t", "p")),
			[][]byte{streamStart(1, false), rowOf(1, "d"), stop, streamCommit(2, 20), streamCommit(1, 30)},
		), "begin777 c@10.0 end11 begin2 b@20.0 end21 begin1 a@30.0 d@30.1 end31"},
		"rollback": {
			[][]byte{streamStart(1, true), inBlock(1, relation), rowOf(1, "a"), stop, streamAbort(1, 1), streamAbort(5, 5)}, "",
		},
		"a block after a rollback to a savepoint":  {[][]byte{streamStart(1, true), stop, streamAbort(1, 2), streamStart(1, false)}, "fallback"},
		"a commit after a rollback to a savepoint": {[][]byte{streamStart(1, true), stop, streamAbort(1, 2), streamCommit(1, 10)}, "fallback"},
		"a whole rollback with subtransactions": {
			[][]byte{streamStart(1, true), inBlock(2, relation), rowOf(2, "a"), stop, streamAbort(1, 2), streamAbort(1, 1)}, "",
		},
		"subtransactions are left to the check": {[][]byte{
			streamStart(1, true), inBlock(3, relation), rowOf(3, "a"), rowOf(2, "b"), rowOf(1, "c"), stop, streamCommit(1, 10),
		}, "verify[2 3]"},
		"an open transaction's relation is its own": {slices.Concat(
			whole(10, relation),
			[][]byte{streamStart(1, true), inBlock(1, swapped), stop},
			whole(20, insertMessage(outboxOID, "a", "t", "p")),
			[][]byte{streamCommit(1, 30)},
			whole(40, insertMessage(outboxOID, "t", "b", "p")),
		), "begin777 end11 begin777 a@20.0 end21 begin1 end31 begin777 b@40.0 end41"},
		"the relation that was sent last stays": {slices.Concat(
			[][]byte{streamStart(1, true), inBlock(1, relation), rowOf(1, "a"), stop},
			whole(10, swapped),
			[][]byte{streamCommit(1, 20)},
			whole(30, insertMessage(outboxOID, "t", "b", "p")),
		), "begin777 end11 begin1 a@20.0 end21 begin777 b@30.0 end31"},
		"a rollback makes room": {[][]byte{
			streamStart(1, true), inBlock(1, relation), large, stop, streamAbort(1, 1),
			streamStart(1, true), inBlock(1, relation), large, stop, streamCommit(1, 10),
		}, "begin1 large@10.0 end11"},
		"one bound for all":     {[][]byte{streamStart(1, true), inBlock(1, relation), large, stop, streamStart(2, true), large}, "fallback"},
		"no beginning":          {[][]byte{streamStart(1, false)}, "fallback"},
		"no relation":           {[][]byte{streamStart(1, true), rowOf(1, "a")}, "fallback"},
		"commit without blocks": {[][]byte{streamCommit(1, 10)}, "fallback"},
		"truncated":             {[][]byte{streamCommit(1, 10)[:20]}, "stream message 'c': malformed replication message"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s, _ := openStreaming(t, c.messages...)
				if got := transcript(s); got != c.want {
					t.Errorf("got  %s\nwant %s", got, c.want)
				}
				if s.streaming.held != 0 {
					t.Errorf("%d bytes are still held", s.streaming.held)
				}
			})
		})
	}
}

// A keepalive behind an unverified commit would move the watermark past its events (I1).
func TestStreaming_ReadsNothingUntilVerified(t *testing.T) {
	t.Parallel()
	for want, doubt := range map[string]error{"begin1 a@10.0 end11": nil, "fallback": errors.New("aborted")} {
		synctest.Test(t, func(t *testing.T) {
			s, srv := openStreaming(t, streamStart(1, true), inBlock(2, outboxRelation()), rowOf(2, "a"), streamStop(), streamCommit(1, 10))
			for range 2 {
				if got := transcript(s); got != "verify[2]" {
					t.Fatal(got)
				}
			}
			s.Verify(doubt)
			if got := transcript(s); got != want {
				t.Errorf("got %s, want %s", got, want)
			}
			s.Confirm(5)
			if err := s.Flush(time.Now()); err != nil || srv.nextUpdate(t).Flush != 5 {
				t.Errorf("it no longer confirms: %v", err)
			}
		})
	}
}

// FuzzStreaming: no sequence of messages causes a panic, an event outside a transaction, or a wrong count of the held bytes.
func FuzzStreaming(f *testing.F) {
	separator := []byte("|||")
	f.Add(bytes.Join([][]byte{
		streamStart(1, true), inBlock(2, outboxRelation()), rowOf(2, "a"), rowOf(3, "b"), streamStop(),
		beginMessage(5, time.Time{}), outboxRelation(), insertMessage(outboxOID, "c", "t", "p"), commitMessage(5, 6),
		streamStart(4, true), streamStop(), streamCommit(1, 10), streamAbort(4, 5), streamAbort(4, 4),
	}, separator))
	f.Fuzz(func(t *testing.T, data []byte) {
		s := &Session{decoder: newDecoder(t), streaming: newStreaming()}
		open := false
		check := func(m Message, err error) bool {
			if m.Kind == Begin && open || (m.Kind == Event || m.Kind == Commit) && !open {
				t.Fatalf("message of kind %d; in a transaction: %t", m.Kind, open)
			}
			open = m.Kind == Begin || open && m.Kind != Commit
			return err == nil
		}
		for message := range bytes.SplitSeq(data, separator) {
			var ev outbox.Event
			if len(message) == 0 || !check(s.streamData(bytes.Clone(message), &ev)) {
				return
			}
			for s.streaming.interrupts() {
				if s.Verify(nil); !check(s.replay(&ev)) {
					return
				}
			}
			held := 0
			for _, tx := range s.streaming.open {
				held += overhead
				for _, c := range tx.changes {
					held += c.size()
				}
			}
			if held != s.streaming.held {
				t.Fatalf("%d bytes are held, %d are counted", held, s.streaming.held)
			}
		}
	})
}
