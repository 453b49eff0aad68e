package history

import (
	"slices"
	"testing"
	"time"
)

func TestMessagesAroundAPromotion(t *testing.T) {
	messages := []struct {
		Message
		want Place
	}{
		{Message{Sequence: 1, LSN: 0x100}, Place{BeforeFork: true}}, // pruned
		{Message{Sequence: 2, LSN: 0x400, HasRow: true, Known: true}, Place{BeforeFork: true}},
		{Message{Sequence: 3, LSN: 0x600}, Place{Forked: true, AmongRows: true}}, // of the former primary
		{Message{Sequence: 4}, Place{}},                                          // of another cluster
		{Message{Sequence: 5, LSN: 0x550, HasRow: true, Known: true}, Place{AmongRows: true}},
		{Message{Sequence: 6, LSN: 0x700}, Place{AmongRows: true}}, // its row was deleted
	}
	var timelines Timelines
	timelines.AddForks("1\t0/500\tno recovery target specified\n\n", "00000001", 7)
	for _, m := range slices.Backward(messages) { // they come in the order of their ids
		timelines.Add(m.Message)
	}
	for _, m := range messages {
		if got := timelines.Place(m.Sequence, m.LSN); got != m.want {
			t.Errorf("message %d: %+v, want %+v", m.Sequence, got, m.want)
		}
	}
}

func TestMessagesAroundARestore(t *testing.T) {
	var timelines Timelines
	if timelines.StepBack(2, 0x100, time.Millisecond) || !timelines.StepBack(5, 0x500, time.Minute) {
		t.Error("only the time between two commits tells a restore from a message that is out of order")
	}
	timelines.StepBack(9, 0, time.Minute) // a message without a position
	for m, want := range map[Message]bool{
		{Sequence: 3, LSN: 0x400}: false, // the backup has it
		{Sequence: 4, LSN: 0x600}: true,
		{Sequence: 6, LSN: 0x600}: false, // of the restored server
	} {
		timelines.Add(m)
		if got := timelines.Place(m.Sequence, m.LSN).Overwritten; got != want {
			t.Errorf("message %d: overwritten is %t", m.Sequence, got)
		}
	}
}

func TestPruning(t *testing.T) {
	// Transactions take up to two seconds, and the oldest row was created at 100.
	kept := []Message{{Sequence: 5, Committed: at(102), HasRow: true, Created: at(100)}, {Sequence: 9, Committed: at(200), HasRow: true, Created: at(199)}}
	begun := append([]Message{{Sequence: 1, Committed: at(50)}}, kept...)
	for name, c := range map[string]struct {
		messages []Message
		rowless  Message
		pruned   bool
	}{
		"no message has a row":         {nil, Message{Sequence: 7, Committed: at(150)}, true},
		"before the oldest row":        {kept, Message{Sequence: 4, Committed: at(150)}, true},
		"at the front of retention":    {begun, Message{Sequence: 6, Committed: at(103)}, true},
		"well behind it":               {begun, Message{Sequence: 7, Committed: at(150)}, false},
		"retention has deleted no row": {kept, Message{Sequence: 6, Committed: at(103)}, false},
	} {
		var p Pruning
		for _, m := range append(slices.Clone(c.messages), c.rowless) {
			p.Add(m)
		}
		if got := p.Explains(c.rowless.Sequence, c.rowless.Committed); got != c.pruned {
			t.Errorf("%s: %t", name, got)
		}
	}
}
