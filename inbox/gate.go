package inbox

import (
	"slices"
	"sync"
	"time"
)

// gate keeps apart work that must not run at the same time, in the order of its arrival. Nobody waits for work that has
// been running for longer than the gate's patience, so a hung handler cannot stop the others. It is safe for concurrent
// use.
type gate struct {
	patience time.Duration
	mu       sync.Mutex
	passes   []*pass
}

// pass is work that has arrived at the gate.
type pass struct {
	events  []*delivery
	alone   bool   // it may end the process, and no other event is to be blamed
	retried string // the aggregate of a dead event that is retried

	entered chan struct{}
	since   time.Time // set before entered is closed
	left    chan struct{}
}

func newGate(patience time.Duration) *gate { return &gate{patience: patience} }

// excludes reports whether p forbids other to run beside it. Work that runs alone excludes all other work, and the
// retry of a dead event excludes the events of its aggregate.
func (p *pass) excludes(other *pass) bool {
	if p.alone {
		return true
	}
	ofRetried := func(d *delivery) bool { return d.AggregateID == p.retried }
	return p.retried != "" && slices.ContainsFunc(other.events, ofRetried)
}

// enter registers the work p, and waits until the earlier work that conflicts with it has left, or has been running for
// longer than the gate's patience. The caller must call leave when its work is done.
func (g *gate) enter(p *pass) (leave func()) {
	p.entered = make(chan struct{})
	p.left = make(chan struct{})
	var ahead []*pass
	g.mu.Lock()
	for _, other := range g.passes {
		if p.excludes(other) || other.excludes(p) {
			ahead = append(ahead, other)
		}
	}
	g.passes = append(g.passes, p)
	g.mu.Unlock()
	for _, other := range ahead {
		<-other.entered // it may be waiting itself, and its since is set only then
		wait(other.left, g.patience-time.Since(other.since))
	}
	p.since = time.Now()
	close(p.entered)
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.passes = slices.DeleteFunc(g.passes, func(other *pass) bool { return other == p })
		close(p.left)
	}
}
