package history

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
)

// Message is a message that the slot's relay has sent.
type Message struct {
	Sequence  uint64
	LSN       pglogrepl.LSN // of its commit; 0 if it is of another cluster
	Committed int64
	HasRow    bool  // a row has its id
	Created   int64 // that row's created_at
	Known     bool  // the database shows its transaction as committed
}

// Timelines places the slot's messages in this server's WAL. A message has an LSN but no timeline, and two histories
// use the same LSNs after their fork. So its side of a fork follows from its place in the stream.
type Timelines struct {
	forks []fork // oldest first
	// leftBegin is where this server left the timeline on which the slot began, 0 if it has not.
	leftBegin pglogrepl.LSN
	// resets are the restores that StepBack has noticed, in the order of the stream.
	resets []reset
}

// fork is where one of this server's timelines branched off.
type fork struct {
	lsn pglogrepl.LSN
	// first is the lowest sequence that is known to be of that timeline. AddForks sets it beyond the inspected
	// messages, and Add lowers it for each one whose transaction this database has.
	first uint64
	// last is the slot's last message from before the fork. While its row stays, retention has not passed the fork. Any
	// earlier row would not show that, since a few stay for good.
	last Message
}

// reset is a point at which the WAL was cut back: earlier messages with this commit LSN or a later one are rolled back.
type reset struct {
	lsn      pglogrepl.LSN
	sequence uint64
}

// Promoted reports whether a timeline has a history file.
func Promoted(timeline string) (number int32, is bool) {
	n := timelineNumber(timeline)
	return int32(n), n > 1
}

// AddForks notes a fork for each line of the server's timeline history file. It also notes where the server has left
// begin, the timeline on which the slot began. The messages from sequence next on were stored after this server was
// inspected, and so are of its present timeline.
func (t *Timelines) AddForks(file, begin string, next uint64) {
	for line := range strings.Lines(file) {
		fields := strings.Fields(line) // parent timeline, switch point, reason
		if len(fields) < 2 {
			continue
		}
		if lsn, err := pglogrepl.ParseLSN(fields[1]); err == nil {
			t.forks = append(t.forks, fork{lsn: lsn, first: next})
			// The file has timelines in decimal, and begin is hexadecimal.
			if fields[0] == strconv.FormatInt(timelineNumber(begin), 10) {
				t.leftBegin = lsn
			}
		}
	}
}

// StepBack notes a message whose position is before that of its predecessor in the stream. elapsed is the time from the
// predecessor's commit to its own. It reports whether a restore explains the step: the positions then go back, but the
// commit times do not. Otherwise the message is out of order.
func (t *Timelines) StepBack(sequence uint64, lsn pglogrepl.LSN, elapsed time.Duration) (restored bool) {
	const restart = 100 * time.Millisecond // no server is restored in less; concurrent commits differ by less
	const mostResets = 1000
	if elapsed < restart {
		return false
	}
	if len(t.resets) == mostResets { // the oldest makes room
		t.resets = t.resets[1:]
	}
	t.resets = append(t.resets, reset{lsn, sequence})
	return true
}

// Add updates the forks by one of the slot's messages. If this database has the message's transaction, the timeline of
// its LSN had begun by its sequence, which can lower the field first of that fork. For each fork after its LSN, the
// message becomes last if it has the highest sequence so far. Call AddForks first.
func (t *Timelines) Add(m Message) {
	if m.LSN == 0 {
		return
	}
	if forks := t.forksFrom(m.LSN); forks != nil && m.Known {
		lowest(&forks[0].first, m.Sequence)
	}
	for i := range t.forks {
		if f := &t.forks[i]; m.LSN < f.lsn && m.Sequence > f.last.Sequence {
			f.last = m
		}
	}
}

// Place is where a message's commit lies. [verdict.Transaction] explains the fields.
type Place struct{ BeforeFork, Forked, AmongRows, Overwritten bool }

// Place returns where the commit of a message lies among this server's forks and restores. Call it once all messages
// are added. An lsn of 0 means that the commit has no place in this cluster's WAL.
func (t *Timelines) Place(sequence uint64, lsn pglogrepl.LSN) (p Place) {
	if lsn == 0 {
		return p
	}
	if forks := t.forksFrom(lsn); forks != nil {
		// The commit lies beyond a fork. It is the former primary's if its message was stored before any that is known
		// to be of the new timeline, or of a later one.
		p.Forked = !slices.ContainsFunc(forks, func(f fork) bool { return f.first <= sequence })
		p.AmongRows = forks[0].last.HasRow // retention has not passed the fork
	}
	p.BeforeFork = lsn < t.leftBegin
	// After this message, a restore has cut the WAL back to its commit or further.
	p.Overwritten = slices.ContainsFunc(t.resets, func(r reset) bool { return r.lsn != 0 && lsn >= r.lsn && sequence < r.sequence })
	return p
}

// LastBeforeFork returns the sequence of the last message from before the fork that an LSN follows, 0 if there is none.
func (t *Timelines) LastBeforeFork(lsn pglogrepl.LSN) uint64 {
	if forks := t.forksFrom(lsn); forks != nil {
		return forks[0].last.Sequence
	}
	return 0
}

// forksFrom returns the last fork at or before an LSN and all later ones, nil if the LSN is on the first timeline.
func (t *Timelines) forksFrom(lsn pglogrepl.LSN) []fork {
	for i, f := range slices.Backward(t.forks) {
		if f.lsn <= lsn {
			return t.forks[i:]
		}
	}
	return nil
}
