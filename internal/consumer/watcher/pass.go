package watcher

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/relay/relay/internal/consumer/schedule"
	"github.com/relay/relay/stream"
)

// overtime is how long a pass may exceed its budget for the block that it has begun.
const overtime = time.Minute

// budget bounds a pass.
type budget struct {
	blocks int
	time   time.Duration
}

// shareOf returns one stream's part of the work that several streams share.
func shareOf(messages int, total time.Duration, streams int) budget {
	return budget{blocks: max(1, messages/schedule.BlockSize/streams), time: total / time.Duration(streams)}
}

// progress is how far a pass has come.
type progress struct {
	blocks   int  // that it has compared
	complete bool // those were all that the queue had
}

// pass compares the blocks of one queue. It reads each block from the stream once, and looks it up for those services
// that await it. It holds the headers of one block at a time.
type pass struct {
	progress
	look     *look
	services map[string]*schedule.Service
	queue    schedule.Queue
	limit    int // of blocks
	deadline time.Time
	tallies  map[string][]schedule.Tally // by service

	next     schedule.Block   // the block that is being read
	messages []stream.Message // its messages so far
}

func newPass(l *look, services map[string]*schedule.Service, queue schedule.Queue, b budget) *pass {
	return &pass{
		look: l, services: services, queue: queue, limit: b.blocks, deadline: time.Now().Add(b.time),
		tallies: map[string][]schedule.Tally{},
	}
}

// run compares the newest blocks of the queue, until the budget is spent.
func (p *pass) run(ctx context.Context) error {
	ctx, cancel := context.WithDeadline(ctx, p.deadline.Add(overtime))
	defer cancel()
	var pending []schedule.Block
	for _, service := range p.services {
		pending = append(pending, service.Pending(p.queue, p.limit)...)
	}
	for _, run := range schedule.Runs(pending, p.limit) {
		err := p.scan(ctx, run)
		if errors.Is(err, errTimeSpent) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	p.complete = p.blocks < p.limit
	return nil
}

func (p *pass) scan(ctx context.Context, run schedule.Run) error {
	reader := p.look.reader
	from := max(run.First.First(), reader.Stream.FirstSeq)
	to := min(run.Last.Last(), reader.Stream.LastSeq)
	p.next = run.First
	var compareErr error
	scanErr := reader.Scan(ctx, from, to, func(m stream.Message) bool {
		compareErr = p.compareBefore(ctx, schedule.BlockOf(m.Sequence))
		p.messages = append(p.messages, m)
		return compareErr == nil
	})
	if err := cmp.Or(compareErr, scanErr); err != nil {
		return err
	}
	return p.compareBefore(ctx, run.Last+1)
}

// compareBefore compares the block that has been read, and the empty ones between it and end.
func (p *pass) compareBefore(ctx context.Context, end schedule.Block) error {
	for ; p.next < end; p.next++ {
		if p.blocks > 0 && time.Now().After(p.deadline) { // however slow the servers are, each pass makes progress
			return errTimeSpent
		}
		if err := p.compare(ctx); err != nil {
			return err
		}
		p.messages = p.messages[:0]
		p.blocks++
	}
	return nil
}

func (p *pass) compare(ctx context.Context) error {
	for _, b := range p.look.Consumers {
		if !p.services[b.Name].Awaits(p.queue, p.next) {
			continue
		}
		tally, err := b.Tally(ctx, p.look.records, p.next, p.messages)
		if err != nil {
			return err
		}
		p.tallies[b.Name] = append(p.tallies[b.Name], tally)
	}
	return nil
}

// worsened returns the services for which the pass has found new faults.
func (p *pass) worsened() (names []string) {
	for name, tallies := range p.tallies {
		if slices.ContainsFunc(tallies, p.services[name].Worsens) {
			names = append(names, name)
		}
	}
	return names
}
