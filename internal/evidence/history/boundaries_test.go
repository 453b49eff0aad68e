package history

import (
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
)

// A commit record that begins where the server's WAL ended is the first one that the server lacks. Its receipt would
// vouch for an id that the application can issue again.
func TestFirstCommitThatAServerLacks(t *testing.T) {
	for name, s := range map[string]Server{
		"promoted": {Timeline: "2", Recovered: 500},
		"restored": {Timeline: "1", Started: at(110), Resumed: 500},
	} {
		for lsn, want := range map[pglogrepl.LSN]bool{499: false, 500: true} {
			if got := s.Lacks(Commit{Timeline: "1", LSN: lsn, At: at(105)}); got != want {
				t.Errorf("%s: lacks the commit at %d: %t", name, lsn, got)
			}
		}
	}
}

func TestFirstEventOfAnEra(t *testing.T) {
	era := Server{Started: 1000, Recovered: 0x300}.Era(0x500, 42)
	era.Through = 10
	if !era.Precedes(10, Commit{LSN: 0x500, At: 1001}) {
		t.Error("the last sequence of the former era counts for the first event of this one")
	}
	if era.Precedes(10, Commit{LSN: 0x4FF, At: 1001}) {
		t.Error("an event from before the slot counts as one of this era")
	}
}

// The message just at a fork or a restore is rolled back, and the first one of the new history is not.
func TestMessagesAtTheEdgesOfAFork(t *testing.T) {
	var promoted, restored Timelines
	promoted.AddForks("1\t0/300\tfirst\n2\t0/500\tsecond\n", "00000002", 7)
	restored.StepBack(7, 0x500, time.Minute)
	if !promoted.Place(6, 0x300).Forked {
		t.Error("the message at the first fork is not rolled back")
	}
	for m, want := range map[Message]bool{
		{Sequence: 6, LSN: 0x2FF}: false,
		{Sequence: 6, LSN: 0x500}: true,
		{Sequence: 7, LSN: 0x500}: false,
	} {
		forked := promoted.Place(m.Sequence, m.LSN)
		overwritten := restored.Place(m.Sequence, m.LSN).Overwritten
		if forked.Forked != want || overwritten != want || forked.BeforeFork != (m.LSN < 0x500) {
			t.Errorf("message %d at %s: %+v after a promotion, and overwritten by a restore: %t", m.Sequence, m.LSN, forked, overwritten)
		}
	}
}

// Only so many restores are remembered, and the newest must be among them.
func TestRestoreBehindTheLimitIsRemembered(t *testing.T) {
	var timelines Timelines
	for sequence := range uint64(999) {
		timelines.StepBack(sequence+1, 0x900, time.Minute)
	}
	timelines.StepBack(1000, 0x100, time.Minute)
	timelines.StepBack(2000, 0x500, time.Minute)
	if !timelines.Place(1999, 0x600).Overwritten || !timelines.Place(999, 0x200).Overwritten {
		t.Error("one of the last two restores is forgotten")
	}
}
