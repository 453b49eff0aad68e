package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"github.com/relay/relay/stream"
)

// Plan is a schedule: the settings of servers and relays, and the steps with their times. The seed alone determines it.
type Plan struct {
	Seed uint64 `json:"seed"`
	Set  Set    `json:"set"`
	Step []Step `json:"steps"`
}

// Set has the settings of a schedule, which do not change during it.
type Set struct {
	Relays       int           `json:"relays"`
	Window       int           `json:"window"`
	WindowBytes  int           `json:"window_bytes"`
	Tail         int           `json:"tail"` // event ids from the tail that a relay keeps in memory at once; 0: all
	AckTimeout   time.Duration `json:"ack_timeout"`
	Session      time.Duration `json:"session_timeout"`
	Drain        time.Duration `json:"drain_timeout,omitempty"`
	Yield        time.Duration `json:"yield_after"`
	ConfirmDelay time.Duration `json:"confirm_delay"`
	Visit        time.Duration `json:"visit_every"`

	Latency    time.Duration `json:"latency"` // longest latency in one direction
	Buffer     int           `json:"buffer"`  // size of a connection's buffer, in bytes
	Major      int           `json:"major"`
	Chatter    float64       `json:"chatter"`
	Ahead      bool          `json:"ahead"`
	Pace       time.Duration `json:"pace"`
	Release    time.Duration `json:"release"`
	Replicated bool          `json:"replicated"`
	AckDelay   time.Duration `json:"ack_delay"`
	Quorum     time.Duration `json:"quorum"`
	DupWindow  time.Duration `json:"duplicate_window"`
	Batched    bool          `json:"batched"`            // the stream accepts batches
	Fence      stream.Fence  `json:"fence,omitempty"`    // if set, the stream is shared with a busy publisher
	Distance   time.Duration `json:"distance,omitempty"` // least latency to NATS
	Park       bool          `json:"park"`               // relays leave out poison events
}

// singles reports whether relays pipeline single messages, whose order another publisher can break.
func (s Set) singles() bool { return !s.Batched && s.Fence == "" }

// Step is a commit, a fault or another event in a schedule.
type Step struct {
	At   time.Duration `json:"at"`
	Kind string        `json:"kind"`
	Who  int           `json:"who,omitempty"` // number of a relay
	N    int           `json:"n,omitempty"`
	For  time.Duration `json:"for,omitempty"`
	Lose bool          `json:"lose,omitempty"`
}

func (s Step) String() string {
	text := s.Kind
	if s.N > 0 {
		text += fmt.Sprintf(" n=%d", s.N)
	}
	if s.For > 0 {
		text += fmt.Sprintf(" for=%s", s.For)
	}
	if s.Lose {
		text += " lose"
	}
	return text + fmt.Sprintf(" who=%d", s.Who)
}

// The size of a schedule.
const (
	eventsPerSchedule = 100
	faultsPerSchedule = 10
)

// draw makes the plan for a seed.
func draw(seed uint64) Plan {
	d := drawer{rand.New(rand.NewPCG(seed, 0x72656c6179))} //nolint:gosec // repeatable on purpose
	p := Plan{Seed: seed, Set: d.set()}
	p.Set.Batched = seed%2 == 0
	p.Set.Park = seed%5 < 2
	p.Set.Tail = [...]int{0, 1, 3, 8}[seed/2%4]
	p.Set.Fence = [...]stream.Fence{"", stream.FenceSubject, stream.FenceNone}[seed/3%3]
	if seed%7 < 3 {
		p.Set.Distance = 3 * time.Millisecond
	}
	if seed%3 == 0 {
		p.Set.Visit = 2 * time.Second
	}
	span := d.span()
	for events := 0; events < eventsPerSchedule; {
		s := Step{At: d.within(span), Kind: "commit", N: d.rows()}
		if d.IntN(8) == 0 {
			s.Kind = pick(d, "neighbours", "checkpoint", "empty")
		} else {
			events += s.N
		}
		p.Step = append(p.Step, s)
	}
	special := ""
	if d.IntN(6) == 0 { // a fault that changes the promises is the only one of its kind in a schedule
		special = pick(d, "poison", "poison", "foreign-id", "foreign", "slot-lost", "slot-missing", "column-dropped",
			"power-cut", "failover", "recreate", "power-cut", "failover")
		for range 1 + d.IntN(2) {
			p.Step = append(p.Step, d.fault(special, p.Set, d.within(span)))
		}
	}
	if d.IntN(12) == 0 { // PostgreSQL shuts down while NATS is down
		at := d.within(span)
		p.Step = append(p.Step, d.fault("nats-outage", p.Set, at), d.fault("postgres-stop", p.Set, at+d.pause()))
	}
	kinds := d.mood()
	for range faultsPerSchedule {
		p.Step = append(p.Step, d.fault(kinds[d.IntN(len(kinds))], p.Set, d.within(span)))
	}
	// A relay loses NATS after it has read a part of the tail. The stream forgets ids quickly, so
	// that deduplication does not help.
	if p.Set.Tail > 0 {
		p.Set.DupWindow = 100 * time.Millisecond
		for range 1 + d.IntN(6) {
			at := d.within(span)
			p.Step = append(p.Step, d.fault("postgres-session", p.Set, at), d.fault("cut-nats-at-resume", p.Set, at))
		}
	}
	if d.IntN(4) == 0 && !slices.Contains(slotFaults, special) {
		p.Step = append(p.Step, d.repairs(&p.Set, span)...)
	}
	if seed%11 < 5 && !p.Set.singles() {
		for range 5 {
			p.Step = append(p.Step, d.fault("foreign", p.Set, d.within(span)))
		}
	}
	p.Step = append(p.Step, d.apiFaults(p, span)...)
	if p.Set.Fence == stream.FenceNone { // its contract: no leader is frozen for longer than the duplicate window
		p.Set.DupWindow = 2 * time.Minute
	}
	sortSteps(p.Step)
	return p
}

// apiFaults draws, for half of the schedules, the faults that concern only their kind of batches. If another writer takes an
// event's id, the API fails at that moment.
func (d drawer) apiFaults(p Plan, span time.Duration) (steps []Step) {
	if d.IntN(2) == 0 {
		return nil
	}
	for range 1 + d.IntN(3) {
		kind := "no-api"
		if p.Set.Fence != "" {
			kind = pick(d, "no-api", "no-atomic", "partial-batch")
		}
		steps = append(steps, d.fault(kind, p.Set, d.within(span)))
	}
	for _, s := range p.Step {
		if s.Kind == "foreign-id" {
			steps = append(steps, d.fault("no-api", p.Set, s.At))
		}
	}
	return steps
}

// slotFaults end the slot. Repairs of that need SQL.
var slotFaults = []string{"slot-lost", "slot-missing", "column-dropped"}

// repairs draws what somebody removes from the stream, the repairs after that, and what happens to them.
func (d drawer) repairs(set *Set, span time.Duration) []Step {
	set.DupWindow = pick(d, 100*time.Millisecond, set.DupWindow, 10*time.Second)
	var steps []Step
	for range 1 + d.IntN(3) {
		at := d.within(span)
		steps = append(steps, d.fault("remove", *set, at), d.fault("repair", *set, at+d.pause()))
		if d.IntN(2) == 0 {
			steps = append(steps, d.fault(pick(d, "kill-repair", "freeze-repair"), *set, at))
		}
	}
	return steps
}

// reorders reports whether the plan has a fault for which its protocol does not guarantee the order.
func (p Plan) reorders() bool {
	if p.Set.Fence == stream.FenceNone {
		return p.has("recreate") || p.has("power-cut")
	}
	return p.Set.singles() && (p.has("foreign") || p.has("foreign-id") || p.has("repair"))
}

// has reports whether the plan has a step of this kind.
func (p Plan) has(kind string) bool {
	return slices.ContainsFunc(p.Step, func(s Step) bool { return s.Kind == kind })
}

// corpusFolder has the plans of the corpus, relative to the repository.
const corpusFolder = "test/sim/testdata/corpus"

// readPlan reads a plan from a file.
func readPlan(path string) (Plan, error) {
	var p Plan
	b, err := os.ReadFile(path) //nolint:gosec // the caller names it
	if err == nil {
		err = json.Unmarshal(b, &p)
	}
	if err != nil {
		return p, fmt.Errorf("read the plan %s: %w", path, err)
	}
	return p, nil
}

type drawer struct{ *rand.Rand }

func pick[T any](d drawer, from ...T) T { return from[d.IntN(len(from))] }

func (d drawer) set() Set {
	s := Set{
		Relays: pick(d, 1, 1, 2, 2, 3), Window: pick(d, 1, 2, 4, 16, 64, 64, 256), WindowBytes: pick(d, 1, 2000, 1<<20, 1<<20),
		AckTimeout: pick(d, time.Second, 2*time.Second, 10*time.Second), Session: pick(d, time.Second, 2*time.Second, 10*time.Second),
		Yield:   pick(d, 5*time.Second, time.Minute, -1),
		Latency: pick(d, 0, 50*time.Microsecond, time.Millisecond, 10*time.Millisecond), Buffer: pick(d, 512, 4<<10, 64<<10, 64<<10),
		Major: pick(d, 14, 15, 18), Chatter: pick(d, 0, 0.05, 0.3), Ahead: d.IntN(2) == 0,
		Pace:    pick(d, 0, 0, time.Millisecond, 20*time.Millisecond),
		Release: pick(d, 0, time.Millisecond, 300*time.Millisecond), Replicated: d.IntN(2) == 0,
		AckDelay: pick(d, 0, time.Millisecond, 20*time.Millisecond), Quorum: pick(d, time.Millisecond, 10*time.Millisecond),
		DupWindow: pick(d, 100*time.Millisecond, 2*time.Minute),
	}
	if d.IntN(4) == 0 {
		s.ConfirmDelay = pick(d, 200*time.Millisecond, 2*time.Second)
	}
	return s
}

// span draws the length of a schedule: from everything at once to hours.
func (d drawer) span() time.Duration {
	if d.IntN(100) == 0 {
		if d.IntN(10) == 0 { // as costly as a hundred others
			return 2 * time.Hour
		}
		return 12 * time.Minute // two visits of a standby, which is the pump's longest period
	}
	return pick(d, 50*time.Millisecond, time.Second, 5*time.Second, 20*time.Second, time.Minute)
}

// within draws a time in a schedule. Half of the times are in bursts.
func (d drawer) within(span time.Duration) time.Duration {
	at := time.Duration(d.Int64N(int64(span)))
	if d.IntN(2) == 0 {
		burst := span / 5
		at = at/burst*burst + time.Duration(d.Int64N(int64(min(burst, 30*time.Millisecond))))
	}
	return at
}

func (d drawer) rows() int { return pick(d, 1, 1, 1, 2, 3, 5, 17) }

// pause draws the length of a fault: mostly short, sometimes longer than every timeout.
func (d drawer) pause() time.Duration {
	most := pick(d, time.Millisecond, 30*time.Millisecond, 300*time.Millisecond, 3*time.Second, 30*time.Second)
	return time.Duration(1 + d.Int64N(int64(most)))
}

// mood draws the kinds of faults for a schedule: all everyday kinds, or only a few of them, again and again.
func (d drawer) mood() []string {
	if d.IntN(2) == 0 {
		return everyday
	}
	few := make([]string, 0, 3)
	for range 3 {
		few = append(few, everyday[d.IntN(len(everyday))])
	}
	return few
}

// everyday are the faults that relays must survive without breaking any promise.
var everyday = []string{
	"kill", "kill", "kill-at-store", "kill-at-store", "kill-at-confirm", "stop", "freeze", "freeze-at-store",
	"cut-postgres", "cut-nats", "cut-nats-at-store", "cut-nats-at-store", "hold-nats", "hold-postgres", "partition-nats", "partition-relay",
	"postgres-crash", "postgres-crash-at-confirm", "postgres-stop", "postgres-session", "postgres-freeze", "occupy", "checkpoint",
	"drop-acks", "drop-acks", "swallow", "refuse", "refuse", "full", "late", "mute", "leaderless", "leaderless", "nats-down", "nats-freeze",
	"no-consumers", "stall", "nats-outage",
}

func (d drawer) fault(kind string, set Set, at time.Duration) Step {
	if kind == "nats-outage" { // longer than any part should wait for NATS
		return Step{At: at, Kind: kind, For: time.Minute + d.pause()}
	}
	return Step{At: at, Kind: kind, Who: d.IntN(set.Relays), N: 1 + d.IntN(pick(d, 1, 3, 10)), For: d.pause(), Lose: d.IntN(2) == 0}
}
