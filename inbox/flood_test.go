package inbox

import (
	"regexp"
	"strconv"
	"sync/atomic"
	"testing"
	"time"
)

// Each event fails three times. The log has few lines, which name the first event and account for every attempt.
func TestFailingDependencyCausesFewLines(t *testing.T) {
	t.Parallel()
	const events, attempts = 100, 3
	m := openConsumerWorld(t, noRedelivery)
	m.publishMany(events, 1)
	var observed atomic.Int64
	began := time.Now()
	r := m.start(Config{
		Attempts: attempts, FirstPause: time.Millisecond, Handle: failing(set()),
		Observe: func(Message, Outcome) { observed.Add(1) },
	})
	m.settled()
	m.must(r.stop())

	most := 8 * (1 + int(time.Since(began)/time.Minute))
	if lines := r.log.count("out of stock"); lines > most {
		t.Errorf("the log has %d lines about the failures, want at most %d", lines, most)
	}
	if r.log.count("event_id=e0 ") == 0 {
		t.Error("the log does not name the first event")
	}
	accounted := r.log.count("out of stock")
	for _, summary := range regexp.MustCompile(`out of stock.* times=(\d+)`).FindAllStringSubmatch(r.log.String(), -1) {
		times, err := strconv.Atoi(summary[1])
		m.must(err)
		accounted += times - 1
	}
	if accounted != events*attempts || observed.Load() != events*attempts {
		t.Errorf("of %d attempts, the log accounts for %d, and Observe has seen %d", events*attempts, accounted, observed.Load())
	}
}
