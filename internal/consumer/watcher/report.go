package watcher

import (
	"time"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/consumer/schedule"
)

// report is the result of a round. Nothing changes it afterwards, so it may be shared.
type report struct {
	blind    error  // why no stream was checked
	warning  string // as in tables
	backlogs []backlog
	streams  []streamReport
}

// streamReport is the result of a round for one stream.
type streamReport struct {
	name      string
	blind     error // why it was not checked; the other fields are then empty
	services  []serviceReport
	gone      []string                 // the registered services that have no JetStream consumer
	forgotten map[string]time.Duration // by service, also for those that are gone; see effects.Report.Forgotten

	checked   time.Time     // the beginning of the last round that has compared all due blocks; zero before one has
	sweepIdle time.Duration // for how long the sweep has made no progress; 0 without a sweep
	sweepErr  error         // why the sweep has stopped in this round
	refusal   error         // of a temporary consumer by NATS, in this round
}

// serviceReport is what is known of one service on one stream.
type serviceReport struct {
	schedule.Totals
	name              string
	durables          []string
	missingPartitions []string
	narrowed          inboxrow.Narrowing
	acked             uint64 // the highest sequence up to which one of its JetStream consumers has acked everything
}

func (s serviceReport) faulty() bool { return s.Lost+s.Unknown > 0 }
