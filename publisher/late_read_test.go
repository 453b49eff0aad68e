package publisher

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// lateRead is a publisher with three events in its window, whose placements at the sequences 11 to 13 are unread. Its
// epoch runs no request, so the test gives the result of each late read.
type lateRead struct {
	*Publisher
	epoch    *epoch
	reads    int      // that have begun
	receipts []string // each with the event's id and sequence
}

func newLateRead() *lateRead {
	l := &lateRead{Publisher: &Publisher{log: slog.New(slog.DiscardHandler), window: newWindow(4, 1<<20)}}
	l.epoch = &epoch{wake: func() {}, spawn: func(func(context.Context)) { l.reads++ }}
	l.cfg.Stored = func(ev *outbox.Event, _ *stream.State, sequence uint64) {
		l.receipts = append(l.receipts, fmt.Sprint(ev.ID, sequence))
	}
	for i, id := range []string{"a", "b", "c"} {
		l.window.next().event.ID = id
		l.window.admit()
		l.doubts.unread = append(l.doubts.unread, placement{seq: uint64(11 + i), id: id})
	}
	return l
}

// ack takes an event out of the window, and lets the loop take a turn.
func (l *lateRead) ack(sequence uint64) {
	l.popInDoubt(sequence)
	l.tendDoubts(l.epoch)
}

// finish ends the late read that runs, and lets the loop take a turn.
func (l *lateRead) finish(result readBack) {
	l.doubts.reading <- result
	l.tendDoubts(l.epoch)
}

// Two events come into doubt while the first is read back. The steps follow each other.
func TestLateReadProvesOnlyWhatItHasRead(t *testing.T) {
	t.Parallel()
	l := newLateRead()
	all := []string{"a11", "b12", "c13"}
	for _, step := range []struct {
		story  string
		act    func()
		reads  int
		proved uint64
	}{
		{"an ack of an event without a placement", func() { l.ack(10) }, 0, 0},
		{"the first event comes into doubt", func() { l.ack(11) }, 1, 0},
		{"the second follows during its read", func() { l.ack(12) }, 1, 0},
		{"and the third", func() { l.ack(13) }, 1, 0},
		{"the first read ends", func() { l.finish(readBack{read: 1}) }, 2, 1},
		{"a read gives up", func() { l.finish(readBack{}) }, 3, 1},
		{"the others are read", func() { l.finish(readBack{read: 2}) }, 3, 3},
	} {
		step.act()
		if l.Proved() != step.proved || l.reads != step.reads || !slices.Equal(l.receipts, all[:step.proved]) {
			t.Fatalf("%s: %d reads have proved %d events, with the receipts %v",
				step.story, l.reads, l.Proved(), l.receipts)
		}
	}
}

// One placement of a read can hold while another is refuted. Those that hold need not be the first.
func TestFailedLateReadProvesNothing(t *testing.T) {
	t.Parallel()
	for name, result := range map[string]readBack{
		"another message": {read: 1, refuted: []refutation{{placement: placement{seq: 11, id: "a"}}}},
		"another stream":  {void: true},
	} {
		l := newLateRead()
		l.popInDoubt(11)
		l.ack(12)
		result.failure = &EpochError{}
		l.finish(result)
		l.ack(13)
		if l.Proved() != 0 || len(l.receipts) > 0 || l.epoch.failed.Load() == nil {
			t.Errorf("%s: %d events are proved, with the receipts %v", name, l.Proved(), l.receipts)
		}
		if err := l.doubts.replay(); !errors.Is(err, ErrReplay) {
			t.Errorf("%s: the session goes on: %v", name, err)
		}
	}
}

// A stream that was recreated since the first event came into doubt cannot prove that event.
func TestLateReadNeedsTheStreamOfTheFirstDoubt(t *testing.T) {
	t.Parallel()
	l := newLateRead()
	first := time.Unix(1, 0)
	l.stream.Created = first
	l.ack(11)
	l.stream.Created = time.Unix(2, 0)
	l.ack(12)
	if !l.doubts.created.Equal(first) {
		t.Errorf("the late read looks for the stream of %v", l.doubts.created)
	}
}
