package main

import (
	"testing"
	"time"

	"github.com/relay/relay/inbox"
)

func secondOfRound(n int) time.Time { return time.Unix(int64(n), 0) }

func awayFor(from, to int) []span { return []span{{secondOfRound(from), secondOfRound(to)}} }

func noteOf(event, process string, second, ends int) deadWrite {
	return deadWrite{Event: event, Process: process, At: secondOfRound(second), Note: true, Ends: ends}
}

func firstCount(event, process string, second int) []countedCrash {
	return []countedCrash{{event: event, process: process, at: secondOfRound(second), ends: 1}}
}

func TestOnlyAnOutageDuringTheWorkExcusesACrash(t *testing.T) {
	t.Parallel()
	// In each case the old process notes a1 at second 10, and stops at 15. The new process counts a crash at 20.
	for name, test := range map[string]struct {
		away           []span
		moreNotes      []deadWrite
		moreCounts     []countedCrash
		wrong, excused int
	}{
		"no outage":                 {wrong: 1},
		"an outage during the work": {away: awayFor(12, 13), excused: 1},
		"an outage just before":     {away: awayFor(8, 9), excused: 1},
		"an outage long before":     {away: awayFor(5, 8), wrong: 1},
		"an outage after the stop":  {away: awayFor(16, 18), wrong: 1},
		"a new note since an outage": {
			away: awayFor(10, 11), moreNotes: []deadWrite{noteOf("a1", "old", 14, 1)}, wrong: 1,
		},
		"a count in log and note": {moreNotes: []deadWrite{noteOf("a1", "new", 21, 2)}, wrong: 1},
		"a second count, in a note only": {
			away: awayFor(12, 13), excused: 1, wrong: 1,
			moreNotes: []deadWrite{noteOf("a1", "new", 21, 2), noteOf("a1", "third", 30, 3)},
		},
		"the next event of the aggregate": {
			away: awayFor(12, 13), moreCounts: firstCount("a2", "new", 21), excused: 2,
		},
		"the next event, without an outage": {
			moreCounts: firstCount("a2", "new", 21), wrong: 2,
		},
		"the next event, in another process": {
			away: awayFor(12, 13), moreCounts: firstCount("a2", "third", 21), excused: 1, wrong: 1,
		},
		"an event that is counted before the noted one": {
			away: awayFor(12, 13), moreCounts: firstCount("a2", "third", 17), excused: 2,
		},
		"an event that is counted before the note": {
			away: awayFor(12, 13), moreCounts: firstCount("a2", "new", 9), excused: 1, wrong: 1,
		},
		"another aggregate": {
			away: awayFor(12, 13), moreCounts: firstCount("b2", "new", 21), excused: 1, wrong: 1,
		},
	} {
		e := evidence{
			spared:   true,
			places:   map[string]place{"a1": {"a", 1}, "a2": {"a", 2}, "b2": {"b", 2}},
			writes:   append([]deadWrite{noteOf("a1", "old", 10, 1)}, test.moreNotes...),
			stops:    map[string]time.Time{"old": secondOfRound(15)},
			alone:    append(firstCount("a1", "new", 20), test.moreCounts...),
			absences: test.away,
		}
		if r := e.rule(); len(r.falseCrashes) != test.wrong || len(r.excused) != test.excused {
			t.Errorf("%s: %+v", name, r)
		}
	}
}

func TestOnlyAPromisedDeadLetterPasses(t *testing.T) {
	t.Parallel()
	const committed = "the handler has committed and then failed"
	// In each case the event gets a note at second 10, and is set aside at 20.
	for name, test := range map[string]struct {
		dead           deadWrite
		away           []span
		wrong, excused int
	}{
		"refused in each attempt":     {dead: deadWrite{Reason: refusalText, Attempts: inbox.DefaultAttempts}},
		"refused, attempts left":      {dead: deadWrite{Reason: refusalText, Attempts: inbox.DefaultAttempts - 1}, wrong: 1},
		"poisoned":                    {dead: deadWrite{Poisoned: true, Reason: errPoisoned.Error()}},
		"the poison of another event": {dead: deadWrite{Reason: errPoisoned.Error()}, wrong: 1},
		"poisoned, another reason":    {dead: deadWrite{Poisoned: true, Reason: committed}, wrong: 1},
		"committed, during an outage": {dead: deadWrite{Reason: committed}, away: awayFor(12, 13), wrong: 1},
		"committed, at last":          {dead: deadWrite{Reason: committed, Attempts: inbox.DefaultAttempts}, wrong: 1},
		"attempts are left":           {dead: deadWrite{Attempts: inbox.DefaultAttempts - 1}, wrong: 1},
		"out of attempts":             {dead: deadWrite{Attempts: inbox.DefaultAttempts}, excused: 1},
		"crashes, with a kill":        {dead: deadWrite{Ends: 3}, away: awayFor(12, 13), excused: 1},
		"crashes, long after a kill":  {dead: deadWrite{Ends: 3}, away: awayFor(2, 3), wrong: 1},
	} {
		test.dead.Event = "a1"
		test.dead.At = secondOfRound(20)
		e := evidence{writes: []deadWrite{noteOf("a1", "old", 10, 1), test.dead}, absences: test.away}
		if r := e.rule(); len(r.falseDead) != test.wrong || len(r.excused) != test.excused {
			t.Errorf("%s: %+v", name, r)
		}
	}
}
