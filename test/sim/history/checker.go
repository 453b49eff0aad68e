package history

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"
)

// Rule is a promise or an invariant of the design that the checker verifies.
type Rule string

// The rules.
const (
	NotLost      Rule = "promise 1: not lost"
	NotReordered Rule = "promise 2: not reordered"
	NotDoubled   Rule = "promise 3: not doubled"
	NotStuck     Rule = "promise 4: not stuck"
	OnlyStored   Rule = "I1: only what is stored is confirmed"
	NeverBack    Rule = "I2: the confirmed LSN never goes back in a session, write = flush = apply"
	Delayed      Rule = "confirm delay: only what was stored for so long is confirmed"
	SameMessage  Rule = "I6, I7: every writer stores the same message for a row"
	Orderly      Rule = "a relay ends as it should"
	InTime       Rule = "a deadline is kept"
)

// Violation is one broken rule.
type Violation struct {
	Rule Rule
	Text string
}

func (v *Violation) Error() string { return fmt.Sprintf("%s: %s", v.Rule, v.Text) }

// Checker follows commits, stored messages and confirmations, and keeps the first violation. Its callers
// report everything in the order in which it happens: a commit before it is sent, a message when it is
// stored. It is safe for concurrent use.
type Checker struct {
	// Reorders allows a broken order. Set it for the faults that the documented guarantee excepts. An event
	// that was stored before an earlier one can then be stored twice, see hidden.
	Reorders bool
	// Repairs is the origin in the positions of events that a repair stores.
	Repairs string

	mu      sync.Mutex
	log     *Log
	first   *Violation
	commits []*commit // on the present timeline
	events  map[string]*event
	order   int      // for the next event
	stream  []*event // by sequence - 1; nil for foreign messages
	tail    int      // the highest order in the stream, -1 for an empty stream
	reached int      // the events of commits[:reached] have all been stored at some time
	covered int      // commits[:covered] are confirmed
	// restored is the last sequence at which an event was stored again that the stream had lost after its confirmation.
	// This happens when PostgreSQL has forgotten the confirmation, too. Positions are out of order there, so a relay that
	// starts later can miss events before this sequence.
	restored  int
	repairs   repairs
	system    string
	skippable []string             // see ForgedInBatch
	foreign   map[string]bool      // ids that a foreign writer has stored; true if the content is forged
	knows     map[string]time.Time // by relay: when it has last learned where the stream ends
}

type commit struct {
	lsn, end pglogrepl.LSN
	events   []*event
}

type event struct {
	id       string
	order    int
	position string
	gone     bool      // a failover has lost its commit
	sequence int       // its sequence in the stream, 0 if it is not there
	stored   time.Time // when it was last stored; zero if never
	lost     time.Time // when the stream last lost it
	crash    bool      // the stream lost it in a crash
	excused  bool      // the stream lost it after it was confirmed
	poison   bool      // it can never be stored
	released bool      // relays may pass over it
	foreign  bool      // a foreign writer has stored it
	forged   bool      // a foreign writer has stored another content with its id, which does not count
	covered  bool      // it is confirmed
	repaired bool      // a repair has stored it last
}

// NewChecker returns a checker for one origin, slot@system as in the messages' headers.
func NewChecker(log *Log, origin string) *Checker {
	return &Checker{
		log: log, events: map[string]*event{}, tail: -1, system: origin, knows: map[string]time.Time{}, foreign: map[string]bool{},
		repairs: repairs{last: map[pglogrepl.LSN]int{}},
	}
}

// Knows notes that a relay has learned where the stream ended at a time. From then on, an earlier ack is no excuse for confirming
// an event that the stream has lost before.
func (c *Checker) Knows(relay string, at time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.knows[relay] = at
}

// Violation returns the first violation, or nil.
func (c *Checker) Violation() *Violation {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.first
}

// Fail reports a violation that was found outside of the checker.
func (c *Checker) Fail(rule Rule, format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fail(rule, format, args...)
}

func (c *Checker) fail(rule Rule, format string, args ...any) {
	if c.first != nil {
		return
	}
	c.first = &Violation{Rule: rule, Text: fmt.Sprintf(format, args...)}
	c.log.Add("CHECK", "violation of %s", c.first.Error())
	c.log.End()
}

// Commit notes a committed transaction. Call it in commit order. ids are its events, and may be empty.
func (c *Checker) Commit(lsn, end pglogrepl.LSN, ids []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	tx := &commit{lsn: lsn, end: end}
	for i, id := range ids {
		e := &event{id: id, order: c.order, position: fmt.Sprintf("%s %s %d", c.system, lsn, i)}
		c.order++
		if forged, ok := c.foreign[id]; ok {
			e.claim(forged)
		}
		c.events[id] = e
		tx.events = append(tx.events, e)
	}
	c.commits = append(c.commits, tx)
}

// Poison notes that a committed event can never be stored. Until Release, no later event may be stored, and
// the event may not be confirmed.
func (c *Checker) Poison(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.events[id].poison = true
}

// Release notes that relays may pass over an event, which is given by its position or its id: the operator has said so, or
// there is a note that its row stays in the table.
func (c *Checker) Release(event string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.events {
		if (e.position == event || e.id == event) && (e.poison || e.forged) {
			e.released, e.stored = true, time.Now()
			c.log.Add("operator", "lets relays pass over %s at %q", e.id, e.position)
			return
		}
	}
	c.fail(Orderly, "a relay halts at %q or parks it, which is no poison event", event)
}

// Forget notes that a failover has lost the commits that end after an LSN. Their events may be in the stream or not.
func (c *Checker) Forget(after pglogrepl.LSN) {
	c.mu.Lock()
	defer c.mu.Unlock()
	keep := len(c.commits)
	for keep > 0 && c.commits[keep-1].end > after {
		keep--
		for _, e := range c.commits[keep].events {
			e.gone = true
		}
	}
	c.commits = c.commits[:keep]
	c.reached, c.covered = min(c.reached, keep), min(c.covered, keep)
	c.findTail()
}

// Store notes a new message at the end of the stream. position is its Relay-Position, or "" without that header.
func (c *Checker) Store(id, position string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if position == "" {
		c.stream = append(c.stream, nil)
		return
	}
	e := c.events[id]
	if e == nil {
		c.stream = append(c.stream, nil)
		c.fail(SameMessage, "the stream has event %s at %s, which never committed", id, position)
		return
	}
	c.stream = append(c.stream, e)
	if c.repaired(position) {
		c.storeRepaired(e, position)
		return
	}
	late := e.excused || e.released || slices.Contains(c.skippable, id) // a forged id stops blocking with the duplicate window
	if late {
		c.restored = len(c.stream)
	}
	again := e.sequence != 0 && e.sequence < c.restored
	switch {
	case e.poison:
		c.fail(SameMessage, "event %s is stored, although that is impossible", id)
	case e.position != position:
		c.fail(SameMessage, "event %s has position %q in the stream, but its row is at %q", id, position, e.position)
	case again, c.Reorders && c.hidden(e):
	case e.sequence != 0:
		c.fail(NotDoubled, "event %s is in the stream at sequence %d and again at %d", id, e.sequence, len(c.stream))
	case !e.gone && !c.Reorders && !late && !e.foreign && e.order < c.tail:
		c.fail(NotReordered, "event %s at sequence %d committed before an event that is in the stream already", id, len(c.stream))
	}
	e.sequence, e.stored, e.excused, e.repaired = len(c.stream), time.Now(), false, false
	if e.gone {
		return
	}
	c.tail = max(c.tail, e.order)
	c.reach()
	if c.reached < len(c.commits) && !c.Reorders {
		for _, earlier := range c.commits[c.reached].events {
			if earlier.stored.IsZero() && earlier.order < e.order && !slices.Contains(c.skippable, earlier.id) {
				c.fail(NotReordered, "event %s is stored at sequence %d before event %s, which committed earlier and is not stored yet",
					id, len(c.stream), earlier.id)
			}
		}
	}
}

// hidden reports whether an event is in the stream before a confirmed event that committed earlier. A new session reads
// the stream back only to the last confirmed message, and does not find the hidden event.
func (c *Checker) hidden(e *event) bool {
	return e.sequence != 0 && slices.ContainsFunc(c.stream[e.sequence:], func(later *event) bool {
		return later != nil && !later.repaired && later.covered && later.order < e.order
	})
}

// reach advances reached over all stored commits.
func (c *Checker) reach() {
	for ; c.reached < len(c.commits); c.reached++ {
		for _, e := range c.commits[c.reached].events {
			if e.stored.IsZero() {
				return
			}
		}
	}
}

// Truncate notes that the stream has lost all messages after a sequence: in a crash, which the clients notice, or
// because somebody has removed them.
func (c *Checker) Truncate(last int, crash bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	for _, e := range c.stream[last:] {
		if e != nil {
			e.sequence, e.lost, e.crash = 0, now, crash
		}
	}
	c.stream = c.stream[:last]
	clear(c.repairs.last) // a repair that runs may have to store the lost events again
	for _, tx := range c.commits[:c.covered] {
		for _, e := range tx.events {
			e.excused = e.excused || e.sequence == 0
		}
	}
	c.findTail()
}

func (c *Checker) findTail() {
	c.tail = -1
	for _, e := range c.stream {
		if e != nil && !e.gone && !e.repaired {
			c.tail = max(c.tail, e.order)
		}
	}
}
