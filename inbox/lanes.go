package inbox

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// lanes holds the messages that were delivered and are not done, with a lane for each aggregate. Only the front of a
// lane is handed out, and no more of the lane until that is done or given back. Its reader limits the number of
// messages; see expiry_delivered.go.
type lanes struct {
	mu      sync.Mutex
	cond    *sync.Cond
	lanes   map[string]*lane
	ready   []*lane // have messages, none of them handed out
	size    int     // messages in all lanes
	pauses  int     // while there are any, nothing is handed out: an event may be missing before those that are here
	stopped bool    // nothing is handed out any more
	removed uint64  // messages that were done so far

	bytes *atomic.Int64 // of the payloads in the lanes until stop; several lanes may add to one counter
}

// lane is the queue of an aggregate.
type lane struct {
	queue []*delivery
	taken int         // messages at the front that are handed out
	since time.Time   // when they were handed out
	timer *time.Timer // ends the pause after a failure
}

func newLanes() *lanes { return newCountedLanes(&atomic.Int64{}) }

func newCountedLanes(bytes *atomic.Int64) *lanes {
	l := &lanes{lanes: map[string]*lane{}, bytes: bytes}
	l.cond = sync.NewCond(&l.mu)
	return l
}

// put adds messages to their lanes, all at once.
func (l *lanes) put(messages ...*delivery) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, d := range messages {
		l.insert(d)
	}
}

// insert adds a message to its lane, and offers the lane to the workers if it was empty. The caller holds the mutex.
func (l *lanes) insert(d *delivery) {
	at := l.lanes[d.lane]
	if at == nil {
		at = &lane{}
		l.lanes[d.lane] = at
	}
	if slices.ContainsFunc(at.queue, func(q *delivery) bool { return q.rank() == d.rank() }) {
		return // delivered twice: one ack is enough for both
	}
	l.size++
	d.bytes = len(d.Data)
	l.count(d.bytes)
	// Under GapWait the front may be waiting for this very event, which then goes first and ends the lane's pause.
	awaited := at.taken == 0 && len(at.queue) > 0 && at.queue[0].waitsFor(d)
	if awaited {
		at.queue = slices.Insert(at.queue, 0, d)
		if at.timer != nil && at.timer.Stop() { // otherwise the lane is offered already, or is about to be
			l.offer(at)
		}
		return
	}
	at.queue = slices.Insert(at.queue, at.placeFor(d), d)
	if len(at.queue) == 1 {
		l.offer(at)
	}
}

// placeFor returns the index at which a message belongs in the lane: in the order of the stream, even if later messages
// came first, but behind those that a worker has.
func (at *lane) placeFor(d *delivery) int {
	place := len(at.queue)
	for place > at.taken && at.queue[place-1].rank() > d.rank() {
		place--
	}
	return place
}

// count adds to the size of the payloads. The caller holds the mutex.
func (l *lanes) count(bytes int) {
	if !l.stopped {
		l.bytes.Add(int64(bytes))
	}
}

// offer lets a worker take the lane. The caller holds the mutex.
func (l *lanes) offer(at *lane) {
	l.ready = append(l.ready, at)
	l.cond.Signal()
}

// take hands out up to n messages, in the order in which they are to be handled. It waits for the first one, and
// returns none after stop.
func (l *lanes) take(n int) []*delivery {
	l.mu.Lock()
	defer l.mu.Unlock()
	for (len(l.ready) == 0 || l.pauses > 0) && !l.stopped {
		l.cond.Wait()
	}
	var batch []*delivery
	now := time.Now()
	for !l.stopped && len(l.ready) > 0 && len(batch) < n {
		at := l.ready[0]
		l.ready = l.ready[1:]
		at.taken = min(n-len(batch), len(at.queue))
		at.since = now
		batch = append(batch, at.queue[:at.taken]...)
	}
	return batch
}

// takeRest hands out the whole lane of a message that is handed out and at its front. During a pause it adds nothing to
// what is handed out already.
func (l *lanes) takeRest(d *delivery) []*delivery {
	l.mu.Lock()
	defer l.mu.Unlock()
	at := l.lanes[d.lane]
	if l.pauses == 0 {
		at.taken = len(at.queue)
	}
	return slices.Clone(at.queue[:at.taken])
}

// front returns the first n messages in the lane of a message that is handed out. No other worker has any of them.
func (l *lanes) front(d *delivery, n int) []*delivery {
	l.mu.Lock()
	defer l.mu.Unlock()
	queue := l.lanes[d.lane].queue
	return slices.Clone(queue[:min(n, len(queue))])
}

// done removes messages that a worker has finished. When the worker has no more of a lane, the rest of that lane is
// offered to the workers, or the lane is deleted if it is empty.
func (l *lanes) done(batch ...*delivery) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, d := range batch {
		at := l.lanes[d.lane]
		l.forget(at, d)
		at.taken--
		switch {
		case at.taken > 0: // the worker still has messages of this lane
		case len(at.queue) == 0:
			delete(l.lanes, d.lane)
		default:
			l.offer(at)
		}
	}
}

// forget removes a message from the queue of its lane, and from the counts. The caller holds the mutex.
func (l *lanes) forget(at *lane, d *delivery) {
	at.queue = slices.DeleteFunc(at.queue, func(q *delivery) bool { return q == d })
	l.size--
	l.count(-d.bytes)
	l.removed++
}

// retry takes back d, which is at the front of its lane, and the messages of that lane that were handed out behind it.
// The lane is offered to the workers again after the pause. But if d waits for an event with a lower number (GapWait),
// and that is in the lane by now, it moves to the front, and the lane is offered at once.
func (l *lanes) retry(d *delivery, pause time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	at := l.lanes[d.lane]
	at.taken = 0
	if l.stopped {
		return
	}
	if i := slices.IndexFunc(at.queue, d.waitsFor); i >= 0 {
		earlier := at.queue[i]
		at.queue = slices.Insert(slices.Delete(at.queue, i, i+1), 0, earlier)
		l.offer(at)
		return
	}
	at.timer = time.AfterFunc(pause, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if len(at.queue) > 0 { // otherwise remove has deleted the lane
			l.offer(at)
		}
	})
}

// pause makes take wait until resume has ended this pause and all others.
func (l *lanes) pause() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pauses++
}

// resume ends n pauses, and returns how many are left.
func (l *lanes) resume(n int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pauses -= n
	l.cond.Broadcast()
	return l.pauses
}

// countPauses returns how many pauses have not been ended.
func (l *lanes) countPauses() int { return l.resume(0) }

// idle returns the messages that wait in the lanes, and are not handed out to a worker.
func (l *lanes) idle() (idle []*delivery) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, at := range l.lanes {
		idle = append(idle, at.queue[at.taken:]...)
	}
	return idle
}

// remove takes an idle message out of its lane. The lanes must have been paused since idle has returned it.
func (l *lanes) remove(d *delivery) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stopped { // which has removed all idle messages
		return
	}
	at := l.lanes[d.lane]
	l.forget(at, d)
	if len(at.queue) == 0 {
		delete(l.lanes, d.lane)
		l.ready = slices.DeleteFunc(l.ready, func(other *lane) bool { return other == at })
	}
}

func (l *lanes) len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.size
}

// all returns the messages that are here.
func (l *lanes) all() []*delivery {
	l.mu.Lock()
	defer l.mu.Unlock()
	var all []*delivery
	for _, at := range l.lanes {
		all = append(all, at.queue...)
	}
	return all
}

// census describes the lanes at one moment.
type census struct {
	messages int
	lanes    []string
	longest  int           // messages in the longest lane
	front    *delivery     // of that lane
	busy     time.Duration // the longest time for which messages have been handed out
	paused   bool

	removed        uint64 // messages that were done so far
	withoutHandler int    // messages in the lanes whose fronts wait for a newer replica
}

func (c census) has(lane string) bool { return slices.Contains(c.lanes, lane) }

// census describes the lanes at this moment: their names, how many messages wait and why, the longest lane, and the
// longest time for which a worker has had messages.
func (l *lanes) census() (c census) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c.messages = l.size
	c.removed = l.removed
	c.paused = l.pauses > 0
	for name, at := range l.lanes {
		c.lanes = append(c.lanes, name)
		if len(at.queue) > c.longest {
			c.longest = len(at.queue)
			c.front = at.queue[0]
		}
		if len(at.queue) > 0 && at.queue[0].awaitsHandler.Load() {
			c.withoutHandler += len(at.queue)
		}
		if at.taken > 0 {
			c.busy = max(c.busy, time.Since(at.since))
		}
	}
	return c
}

// stop ends the handing out of messages for good: take returns nil from now on, and no lane is offered again after a
// failure. It removes and returns the messages that no worker has.
func (l *lanes) stop() (idle []*delivery) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, at := range l.lanes {
		for _, d := range at.queue { // also those that a worker has, because count does nothing after the stop
			l.count(-d.bytes)
		}
		if at.timer != nil {
			at.timer.Stop()
		}
		idle = append(idle, at.queue[at.taken:]...)
		at.queue = at.queue[:at.taken]
	}
	l.size -= len(idle)
	l.stopped = true
	l.cond.Broadcast()
	return idle
}
