package pump

import (
	"maps"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/slot"
)

// State is a state of the relay, as drawn in the package comment.
type State string

// The states.
const (
	StateStandby    State = "standby"
	StateResuming   State = "resuming"
	StatePublishing State = "publishing"
	StateDraining   State = "draining"
	StateStopped    State = "stopped"
)

// Status is the state of a relay at one moment.
type Status struct {
	State        State
	Since        time.Time // when the state began
	WaitingFor   string    // the fault that keeps the relay from working, empty if there is none
	WaitingSince time.Time
	Untried      bool // the relay has not yet found out whether it could lead
	NoBroker     bool // it stands by because it could not publish
	Events       int  // pending
	Bytes        int  // of the pending events
	Confirmed    pglogrepl.LSN
	Counts       publisher.Counts

	Oldest     time.Time     // the commit time of the oldest pending event, by PostgreSQL's clock; zero without one
	CaughtUp   bool          // in this session the server has said that it had nothing more to send
	LastStored time.Time     // when an event was last stored in this process; zero if none was
	Sessions   uint64        // sessions that this process has led
	Protocol   int           // pgoutput's version in this session: 2 with streaming, else 1; 0 without a session
	Failures   Failures      // the reasons why epochs ended
	Regressed  uint64        // how often the broker has lost acked messages
	Slot       *slot.Slot    // from the last inspect
	Provider   slot.Provider // the service that runs the server, from the last inspect
	Parked     int           // events that are parked, from the last inspect
	SlotAt     time.Time     // the time of that inspect; zero: there was none
	Findings   finding.List  // the warnings and failures of that inspect; never changed, only replaced
	// RecoveredAt is when the relay last stopped waiting for a fault to end; zero if it never has.
	RecoveredAt time.Time
	// IDsRestartedAt is when this process last warned that serial ids have begun again; zero if it never has.
	IDsRestartedAt time.Time
	// UnreadSince is when the relay first saw flushed WAL that it has still not read a check later; zero if there is
	// none.
	UnreadSince time.Time
	// HeldBackBy lists the slots of synchronized_standby_slots that have not flushed that WAL, separated by commas.
	HeldBackBy string
	// DecodingSince is when the relay last heard from a walsender that holds the slot and has been silent for longer
	// than the session timeout; zero otherwise.
	DecodingSince time.Time
	// Yielded is what was pending when the relay last gave up the slot for want of a broker.
	Yielded Backlog
	// UnrecordedGap is the reason for a gap that only this process knows, since it could not write the slot's record.
	UnrecordedGap string
	// GapSQL is a statement with which the publication's owner records that gap. It fails if the comment has changed.
	//
	// Deprecated: Use UnrecordedGap. The relay records the gap once its role is granted schema relay_state.
	GapSQL string
}

// Backlog describes the pending events that a relay has read. They are pending until the slot confirms more than LSN.
type Backlog struct {
	Events int
	Oldest time.Time     // the commit time of the first, by PostgreSQL's clock
	LSN    pglogrepl.LSN // the commit LSN of the first
}

// Failures counts the reasons why epochs ended. A value never changes: with makes a new one.
type Failures map[finding.Code]uint64

// with returns a copy in which r has one more.
func (f Failures) with(r finding.Code) Failures {
	next := maps.Clone(f)
	if next == nil {
		next = Failures{}
	}
	next[r]++
	return next
}

// Leading reports whether the relay holds the slot.
func (s *Status) Leading() bool {
	return s.State == StateResuming || s.State == StatePublishing || s.State == StateDraining
}

// Lag returns the age of the oldest pending event, or else of the unread WAL, which may hold events; 0 if there is
// neither. It reports false while the lag is not known: this relay does not lead, or the server has not said yet that
// it had nothing more to send. A commit time comes from another machine's clock, so a negative age counts as 0.
func (s *Status) Lag(now time.Time) (time.Duration, bool) {
	switch {
	case !s.Leading():
		return 0, false
	case !s.Oldest.IsZero():
		return max(0, now.Sub(s.Oldest)), true
	case !s.UnreadSince.IsZero():
		return max(0, now.Sub(s.UnreadSince)), true
	}
	return 0, s.CaughtUp
}

// Turned returns the time of the loop's last turn. A relay without a turn for half a minute hangs: all its waits are
// shorter.
func (p *Pump) Turned() time.Time { return time.Unix(0, p.turned.Load()) }

// noteAlive notes a turn of the loop, which shows that the relay does not hang.
func (p *Pump) noteAlive(now time.Time) { p.turned.Store(now.UnixNano()) }

// note changes the status. Only the goroutine of Run may call it.
func (p *Pump) note(change func(*Status)) {
	next := *p.status.Load()
	change(&next)
	p.status.Store(&next)
}

// Status returns the last status. It is safe for concurrent use.
func (p *Pump) Status() Status { return *p.status.Load() }

// setState puts the state, and the fault that the relay waits for ("" for none), into the status, with the times at
// which each began. It logs a change of state, and clears a session's figures if the relay does not lead. It is the one
// place where the state changes.
func (p *Pump) setState(state State, waitingFor string) {
	old := p.status.Load()
	next := *old
	now := time.Now()
	if state != old.State {
		next.State = state
		next.Since = now
		log := p.log.Info
		if waitingFor != "" { // each retry during a fault can change the state; the fault has its own log lines
			log = p.log.Debug
		}
		log("state", "from", old.State, "to", state, "after", now.Sub(old.Since).Round(time.Millisecond))
	}
	switch {
	case waitingFor == "" && old.WaitingFor != "":
		next.WaitingSince = time.Time{}
		next.RecoveredAt = now
	case waitingFor != "" && old.WaitingFor == "":
		next.WaitingSince = now
	}
	next.WaitingFor = waitingFor
	if !next.Leading() {
		next.clearSession()
	}
	p.status.Store(&next)
}

// clearSession clears the figures that describe a session.
func (s *Status) clearSession() {
	s.Events = 0
	s.Bytes = 0
	s.Oldest = time.Time{}
	s.CaughtUp = false
	s.Protocol = 0
	s.UnreadSince = time.Time{}
	s.HeldBackBy = ""
	s.DecodingSince = time.Time{}
}
