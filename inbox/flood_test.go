package inbox

import (
	"context"
	"errors"
	"regexp"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// Each event fails three times. The log has few lines, which name the first event and account for every attempt.
func TestFailingDependencyCausesFewLines(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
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

// A summary comes up to a minute after its latest line, and must not announce an attempt for an event that is done.
func TestSummaryAnnouncesNoAttemptOfAFinishedEvent(t *testing.T) {
	t.Parallel()
	const failures = firstLines + 2
	for name, c := range map[string]struct {
		hold    bool
		then    error // the result of the attempt after the failures
		outcome Outcome
		want    string
	}{
		"handled":           {outcome: Handled, want: "an event failed; this event is finished by now"},
		"held, and handled": {hold: true, outcome: Handled, want: "an event failed; this event is finished by now"},
		"dead":              {then: ErrPermanent, outcome: DeadLettered, want: "an event failed; this event is finished by now"},
		"still failing":     {then: errors.New("out of stock"), outcome: Failed, want: "an event failed, trying again"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "handled", "still failing")
			m := openConsumerWorld(t, noRedelivery)
			var calls, reached atomic.Int64
			r := m.start(Config{
				Hold: c.hold, Attempts: 1000, FirstPause: time.Millisecond,
				Handle: func(context.Context, pgx.Tx, Message) error {
					if calls.Add(1) <= failures {
						return errors.New("out of stock")
					}
					return c.then
				},
				Observe: func(_ Message, outcome Outcome) {
					if outcome == c.outcome && calls.Load() > failures {
						reached.Add(1)
					}
				},
			})
			m.publishMany(1, 1)
			waitCalls(t, &reached, 1)
			m.must(r.stop())
			summary := regexp.MustCompile(`msg="([^"]*)".*out of stock.* times=`).FindStringSubmatch(r.log.String())
			if summary == nil || summary[1] != c.want {
				t.Errorf("the summary is %q, want the message %q", summary, c.want)
			}
		})
	}
}
