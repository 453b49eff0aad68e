package watcher

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/relay/relay/internal/consumer/schedule"
	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/stream"
)

// The most work of one round, which the streams share. What is left waits for the next round, so the gauges stay
// fresh, and a sweep leaves the servers alone for most of the time.
const (
	dueMessages   = 5_000_000
	dueTime       = time.Minute
	sweepMessages = 250_000
	sweepTime     = 15 * time.Second
)

// streamWatch is what the watcher remembers of one stream between rounds. It belongs to one goroutine.
type streamWatch struct {
	name     string
	database *database
	broker   *broker

	state      stream.State // at the beginning of the latest round
	services   map[string]*schedule.Service
	filters    map[string]filterWatch // by JetStream consumer
	checked    time.Time              // as in streamReport
	sweepMoved time.Time              // when the sweep last made progress, or had nothing to do
}

func newStreamWatch(name string, d *database, b *broker) *streamWatch {
	return &streamWatch{
		name: name, database: d, broker: b, sweepMoved: time.Now(),
		services: map[string]*schedule.Service{}, filters: map[string]filterWatch{},
	}
}

// round compares the due blocks, and then a part of the sweep. streams is the number of streams that share the round.
func (s *streamWatch) round(ctx context.Context, streams int) streamReport {
	began := time.Now()
	l, err := s.look(ctx)
	if err != nil {
		return streamReport{name: s.name, blind: err}
	}
	s.begin(l)
	s.watchFilters(l, began)
	var refusal error
	l.reader.OnRefusal = func(err error) { refusal = err }

	due, err := s.serve(ctx, l, schedule.Due, shareOf(dueMessages, dueTime, streams))
	if err != nil {
		return streamReport{name: s.name, blind: err}
	}
	if due.complete {
		s.checked = began
	}

	// A sweep that fails, as at a damaged page, must not hide what the newest blocks show.
	sweepBudget := shareOf(sweepMessages, cmp.Or(limits.Of(ctx).WatchSweep, sweepTime), streams)
	sweep, sweepErr := s.serve(ctx, l, schedule.Stale, sweepBudget)
	result := s.report(l)
	result.sweepErr = sweepErr
	result.refusal = refusal
	if sweep.complete || sweep.blocks > 0 {
		s.sweepMoved = time.Now()
	} else {
		result.sweepIdle = time.Since(s.sweepMoved)
	}
	return result
}

// begin starts the round in each service's schedule, and forgets the services that are gone.
func (s *streamWatch) begin(l *look) {
	s.state = l.reader.Stream
	services := map[string]*schedule.Service{}
	for name, view := range l.views {
		services[name] = cmp.Or(s.services[name], &schedule.Service{})
		services[name].Begin(view, l.wentBack)
	}
	s.services = services
}

// serve compares the blocks of a queue, and records the tallies. It also records those from before an error.
func (s *streamWatch) serve(ctx context.Context, l *look, queue schedule.Queue, b budget) (progress, error) {
	p := newPass(l, s.services, queue, b)
	compareErr := p.run(ctx)
	if worse := p.worsened(); len(worse) > 0 {
		if err := s.confirm(ctx, l, worse); err != nil {
			return progress{}, err
		}
	}
	for name, service := range s.services {
		service.Record(p.tallies[name])
	}
	return p.progress, compareErr
}

func (s *streamWatch) report(l *look) streamReport {
	result := streamReport{name: s.name, gone: l.Gone, forgotten: l.forgotten, checked: s.checked}
	for _, b := range l.Consumers {
		result.services = append(result.services, serviceReport{
			Totals:            s.services[b.Name].Totals(),
			name:              b.Name,
			durables:          b.Durables,
			missingPartitions: b.MissingPartitions,
			narrowed:          s.lastNarrowing(b.Durables),
			acked:             slices.Max(slices.Collect(maps.Values(b.Acked()))),
		})
	}
	return result
}
