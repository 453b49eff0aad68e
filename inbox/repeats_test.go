package inbox

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestRepeatedLinesAreSummedUpEachMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := &logBuffer{}
		var r repeats
		defer r.flush()
		fail := func(times int, cause string) {
			for i := range times {
				r.of(log.logger(), cause).With("n", i).Warn("failed")
			}
		}
		expect := func(text string, lines int) {
			t.Helper()
			if got := log.count(text); got != lines {
				t.Fatalf("%d lines have %q, want %d:\n%s", got, text, lines, log)
			}
		}
		aMinutePasses := func() {
			<-time.After(summaryEvery)
			synctest.Wait()
		}

		fail(10, "")
		fail(1, "another")
		expect("failed", firstLines+1)
		aMinutePasses()
		expect("level=WARN msg=failed n=9 times=7", 1)

		fail(5, "") // the failures go on, so this minute has only its summary
		aMinutePasses()
		expect("n=4 times=5", 1)
		expect("failed", firstLines+3)

		aMinutePasses() // a quiet minute ends the run
		fail(1, "")
		expect("failed", firstLines+4)
	})
}

func TestHourlyLineIsLoggedOnceAndThenCounted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := &logBuffer{}
		var r repeats
		defer r.flush()
		for range 150 {
			r.hourly(log.logger()).Warn("skipped")
			<-time.After(time.Minute)
			synctest.Wait()
		}
		if log.count("skipped") != 3 || log.count("times=59") != 1 || log.count("times=60") != 1 {
			t.Errorf("want the first line and two counts in two and a half hours:\n%s", log)
		}
	})
}

func TestFinishChangesOnlyTheSummaryOfItsEvent(t *testing.T) {
	t.Parallel()
	log := &logBuffer{}
	var r repeats
	for _, id := range []string{"finished", "waiting"} {
		for range firstLines + 1 {
			r.ofEvent(log.logger(), id, id).Warn("failed, trying again", "id", id)
		}
	}
	r.finish("finished")
	r.flush()
	if log.count(`msg="failed; this event is finished by now" id=finished times=1`) != 1 || log.count(`trying again" id=waiting times=1`) != 1 {
		t.Errorf("the log is:\n%s", log)
	}
}

// stalledSink is the output of a log that blocks, like a full pipe.
type stalledSink struct{ reached, released chan struct{} }

func (s stalledSink) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "times=") {
		close(s.reached)
		<-s.released
	}
	return len(line), nil
}

// Each event passes finish between its commit and its ack, so a summary that cannot be written must not hold it up.
func TestFinishDoesNotWaitForTheLog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sink := stalledSink{reached: make(chan struct{}), released: make(chan struct{})}
		var r repeats
		for range firstLines + 1 {
			r.ofEvent(slog.New(slog.NewTextHandler(sink, nil)), "", "id").Warn("failed, trying again")
		}
		<-sink.reached
		if r.mu.TryLock() { // a finish that waits for this lock would hang the test
			r.mu.Unlock()
			r.finish("id")
		} else {
			t.Error("the lock that finish needs is held while the summary is written")
		}
		close(sink.released)
		synctest.Wait()
		r.flush()
	})
}
