package inbox

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// lanesScript takes steps on lanes, on a fake clock. A step is a verb with its events, and after a colon the events
// that it must return. The event a3 has the number 3 in the aggregate a, and also the stream sequence 3.
type lanesScript struct {
	*lanes
	events map[string]*delivery
	worker chan []*delivery // gets the batch of a take that still waits; nil: none does
}

func (s *lanesScript) newEvent(id string) *delivery {
	number := int64(id[1] - '0')
	d := &delivery{lane: id[:1], Message: Message{
		ID: id, AggregateID: id[:1], Sequence: number, StreamSequence: uint64(number), Data: []byte("x"),
	}}
	if s.events[id] == nil {
		s.events[id] = d
	}
	return d
}

// takeNow returns nothing if the worker has to wait. That worker then serves the next call.
func (s *lanesScript) takeNow(n int) []*delivery {
	if s.worker == nil {
		worker := make(chan []*delivery, 1)
		s.worker = worker
		go func() { worker <- s.take(n) }()
	}
	synctest.Wait()
	select {
	case batch := <-s.worker:
		s.worker = nil
		if batch == nil && !s.stopped {
			return []*delivery{{Message: Message{ID: "the end of the worker"}}}
		}
		return batch
	default:
		return nil
	}
}

func (s *lanesScript) step(verb, argument string) []*delivery {
	d := s.events[argument]
	switch verb {
	case "put":
		s.put(s.newEvent(argument))
	case "late": // the stream has the event behind all others
		d = s.newEvent(argument)
		d.StreamSequence += 100
		s.put(d)
	case "held": // the places in inbox_held go against the stream sequences, as after a lost stream
		d = s.newEvent(argument)
		d.place = d.Sequence
		d.StreamSequence = 100 - d.StreamSequence
		s.put(d)
	case "take":
		n, _ := strconv.Atoi(argument)
		return s.takeNow(n)
	case "done":
		s.done(d)
	case "gap":
		d.waitingSince = time.Now()
	case "retry":
		s.retry(d, time.Minute)
	case "minute":
		wait(nil, time.Minute)
		synctest.Wait()
	case "pause":
		s.pause()
	case "resume":
		s.resume(1)
	case "remove":
		s.remove(d)
	case "rest":
		return s.takeRest(d)
	case "idle":
		return s.idle()
	case "all":
		return s.all()
	case "stop":
		return s.stop()
	}
	return nil
}

// Each event is handed out once, in its order, and to one worker of its lane at a time. None is left behind (I18).
func TestLanes(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{
		"a worker waits":       "take 9; put a1; take 9: a1; done a1; all; put a2; take 9: a2",
		"one worker a lane":    "put a1; take 1: a1; put a2; take 9; done a1; take 9: a2",
		"size of a batch":      "put a1 b2 b3 c4; take 2: a1 b2; take 9: c4; done b2; take 9: b3",
		"part of a batch done": "put a1 a2 a3; take 2: a1 a2; done a1; take 9; done a2; take 9: a3",
		"redelivery":           "put a3 a4 a1 a2; take 9: a1 a2 a3 a4",
		"redelivery in work":   "put a2 a3; take 1: a2; put a1; idle: a1 a3; done a2; take 9: a1 a3",
		"second delivery":      "put a1 a2; take 1: a1; put a1 a2; done a1; take 9: a2; done a2; all",
		"order of inbox_held":  "held a1 a2 a3; take 9: a1 a2 a3",
		"failure":              "put a1 a2; take 9: a1 a2; retry a1; put a3; take 9; minute; take 9: a1 a2 a3",
		"failure, redelivery":  "put a2; take 9: a2; retry a2; put a1; minute; take 9: a1 a2; take 9",
		"failure beside a late number": "put a2; take 9: a2; late a1; retry a2; take 9; minute; " +
			"take 9: a2 a1",
		"rest of a lane": "put a1 a2; take 1: a1; rest a1: a1 a2; put a3; done a1; take 9; done a2; take 9: a3",
		"two pauses":     "pause; pause; put a1; take 9; resume; take 9; resume; take 9: a1",

		"gap filled in the pause":    "put a3; take 9: a3; gap a3; retry a3; late a2; take 1: a2; minute; take 9",
		"gap filled after the pause": "put a3; take 9: a3; gap a3; retry a3; minute; late a2; take 1: a2; take 9",
		"gap filled in work":         "put a3; take 9: a3; gap a3; late a2; idle: a2; retry a3; take 9: a2 a3",
		"gap stays":                  "put a3; take 9: a3; gap a3; retry a3; put a4; late a0; minute; take 9: a3 a4 a0",

		"front removed":             "put a1 a2; remove a1; take 9: a2",
		"lane removed":              "put a1 b2; remove a1; put a3; take 9: b2 a3",
		"last lane removed":         "put a1; remove a1; take 9; put b2; take 9: b2",
		"removed behind a worker":   "put a1 a2; take 1: a1; remove a2; put a3; take 9; done a1; take 9: a3",
		"lane removed in its pause": "put a1; take 9: a1; retry a1; remove a1; take 9; minute; put a2; take 9: a2",

		"stop":               "put a1 a2; take 1: a1; stop: a2; all: a1; done a1; all",
		"stop with an offer": "put a1; stop: a1; take 9; remove a1; all",
		"failure after stop": "put a1; take 1: a1; stop; retry a1; minute; take 9; all: a1",
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &lanesScript{lanes: newLanes(), events: map[string]*delivery{}}
			defer s.stop()
			for i, step := range strings.Split(script, "; ") {
				call, want, _ := strings.Cut(step, ": ")
				verb, arguments, _ := strings.Cut(call, " ")
				for argument := range strings.SplitSeq(arguments, " ") {
					if got := joined(s.step(verb, argument)); got != want {
						t.Fatalf("%s: step %d, %q, returns %q", name, i+1, step, got)
					}
				}
			}
			s.checkCounts(t, name)
		})
	}
}

// checkCounts compares the counts with the events. A count that is too high, or a lane that stays without events, would
// end the loading of inbox_held.
func (s *lanesScript) checkCounts(t *testing.T, name string) {
	t.Helper()
	events := s.all()
	wantBytes := len(events)
	if s.stopped {
		wantBytes = 0
	}
	if s.len() != len(events) || s.bytes.Load() != int64(wantBytes) {
		t.Errorf("%s: %q count as %d events of %d bytes", name, joined(events), s.len(), s.bytes.Load())
	}
	for _, lane := range s.census().lanes {
		if !s.stopped && !slices.ContainsFunc(events, func(d *delivery) bool { return d.lane == lane }) {
			t.Errorf("%s: the lane %s is empty", name, lane)
		}
	}
}

// A replica ends the transactions of its predecessor only while a worker of its own has had events for some time.
func TestCensusTellsHowLongAWorkerIsBusy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &lanesScript{lanes: newLanes(), events: map[string]*delivery{}}
		for _, id := range []string{"a1", "b2", "c3", "d4", "e5", "f6"} {
			s.step("put", id)
		}
		s.take(1)
		wait(nil, time.Hour)
		s.take(4)
		for range 20 { // the lanes are visited in any order
			if busy := s.census().busy; busy != time.Hour {
				t.Fatalf("a worker has been busy for %s", busy)
			}
		}
	})
}
