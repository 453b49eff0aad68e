package publisher

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// Supply hands the events of a repair to [Publisher.Store].
type Supply struct {
	Origin outbox.Origin
	// Before is an LSN. All events committed before it, and it is their position in the stream, with a number for each.
	Before pglogrepl.LSN
	Behind uint64 // the stream has none of the events up to this sequence
	// Created is the creation time of the stream that was compared. Store refuses a recreated one. Zero: not known.
	Created time.Time
	// Next reads the next event, without its position, and returns false if there is none.
	Next func(ctx context.Context, ev *outbox.Event) (more bool, err error)
	// Doubtful reports whether the event that Next has just read may have been stored and consumed. A duplicate ack
	// then settles it. For any other event Store waits until the stream has forgotten the id. May be nil.
	Doubtful func() bool
	// Passed gets each event that the stream can never store. The others are stored all the same.
	Passed func(*outbox.PoisonError)
	// Paused gets the reason for a pause. Store tries again.
	Paused func(reason string)
	// Yield is called after each turn beside a relay, and returns once that relay has made progress. Nil: Store only
	// rests.
	Yield func(context.Context) error

	turnBegan time.Time // when the present turn began
	exhausted bool      // Next has returned false
}

// repairing reports whether the events come from the [Supply] of a repair, and not from a slot.
func (p *Publisher) repairing() bool { return p.repairLSN != 0 }

// recreated reports whether the stream is another one than the one that was compared.
func (s *Supply) recreated(now stream.State) bool {
	return !s.Created.IsZero() && !s.Created.Equal(now.Created) && !now.CreatedWasReset()
}

// yieldTurn ends a repair's turn: it waits until the running relay has made progress (s.Yield). The pause between two
// turns lasts at least turnRest, so yieldTurn returns how much longer the caller must wait. The next turn begins at the
// end of that wait.
func (s *Supply) yieldTurn(ctx context.Context) (rest time.Duration, err error) {
	rested := time.Now().Add(turnRest)
	if s.Yield != nil {
		if err := s.Yield(ctx); err != nil {
			return 0, err
		}
	}
	rest = max(0, time.Until(rested))
	s.turnBegan = time.Now().Add(rest)
	return rest, nil
}

// Beside a relay, Store sends for one turn, and then leaves the stream to the relay for a moment. Otherwise the relay
// would find its place taken for as long as there is something to repair.
const (
	turnTime = time.Second
	turnRest = 500 * time.Millisecond // at least, so that the relay tries once
)

// mostLost is the number of races that a repair may lose. Between its look at the stream and its next message, a busy
// relay can always store another event, above all if the repair is far away from NATS. Then the first message of an
// epoch takes any place, the relay has to look anew, and the stream is the repair's for the rest of the turn. Only the
// duplicate window keeps such a message from being stored twice, should the process be frozen just before it is sent.
const mostLost = 3

// errTurn is the reason for the pause after a turn.
var errTurn = errors.New("it is the relay's turn")

// errRemembered is the reason for a pause before an event whose message is gone, while the stream still knows its id.
var errRemembered = errors.New("the stream still knows the ids of messages that were removed, for as long as its duplicate window")

// errTaken is the reason for a short pause: the relay has taken the place in the stream. A cluster refuses the place as
// soon as the relay's event is proposed, but tells about that event only when a quorum has it.
var errTaken = errors.New("another event has taken the place")

// Store stores the events of a repair, which no slot sends, in their order, until none is pending. After a fault of
// NATS it tries again for as long as ctx lives. It gives up if its first look at the stream fails, if the stream was
// recreated or has lost messages, or if s.Next or s.Yield fails.
//
// After an error nobody knows which events are stored: the caller has to compare table and stream again. Store then
// sends no further event, but first waits for the acks of those in flight.
func (p *Publisher) Store(ctx context.Context, s Supply) error {
	awake := p.beginRepair(&s)
	defer p.Idle()
	defer p.awaitAcks(awake)
	retry := repairBackOff()
	for {
		storedSoFar := p.Stored()
		pause, err := p.storeMore(ctx, &s)
		if err != nil {
			return err
		}
		if p.Stored() > storedSoFar {
			retry.Reset()
		}
		if pending, _ := p.Pending(); pending == 0 && s.exhausted {
			return nil
		}
		if pause != nil {
			err = s.pauseFor(ctx, pause, retry)
		} else {
			err = p.awaitAnswer(ctx, awake)
		}
		if err != nil {
			return err
		}
	}
}

// beginRepair begins the session of a repair, and its first turn. The channel that it returns gets a value when there
// is something to collect.
func (p *Publisher) beginRepair(s *Supply) <-chan struct{} {
	awake := make(chan struct{}, 1)
	p.Begin(s.Origin, func() {
		select {
		case awake <- struct{}{}:
		default:
		}
	})
	// Unlike a relay's session, a repair need not search for the tail's start: it is after the sequence s.Behind.
	p.fresh = false
	p.last = s.Behind
	p.repairLSN = s.Before
	p.lostRaces = 0
	s.turnBegan = time.Now()
	return awake
}

// repairBackOff returns the lengths of a repair's pauses after faults.
func repairBackOff() *backoff.ExponentialBackOff {
	retry := backoff.NewExponentialBackOff()
	retry.InitialInterval = 100 * time.Millisecond
	retry.MaxInterval = 5 * time.Second
	retry.RandomizationFactor = 0 // only one repair runs at a time
	return retry
}

// pauseFor pauses a repair for as long as the reason requires. No answer of the server ends the pause.
func (s *Supply) pauseFor(ctx context.Context, reason error, retry backoff.BackOff) (err error) {
	var length time.Duration
	switch {
	case errors.Is(reason, errTaken): // the running relay has won the race for a sequence: try again at once
		length = time.Millisecond
	case errors.Is(reason, errTurn): // the repair's turn is over, and the running relay's begins
		if length, err = s.yieldTurn(ctx); err != nil {
			return err
		}
	default:
		s.Paused(reason.Error())
		length = retry.NextBackOff()
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(length):
		return nil
	}
}

// awaitAnswer waits until a repair has something to collect, at most until the ack deadline.
func (p *Publisher) awaitAnswer(ctx context.Context, awake <-chan struct{}) error {
	if !p.Publishing() { // no answer is expected: an epoch has to begin first
		return nil
	}
	longest := time.Until(p.AckDeadline())
	if maySleep := p.WakeWhen(); !maySleep {
		return nil
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-awake:
	case <-time.After(longest):
	}
	return nil
}

// awaitAcks collects acks until nothing is in flight, at the latest until the ack timeout. Store does that before it
// returns, because an event that is stored without its ack gets no receipt. Once a consumer had removed its message,
// nothing would show that its row was sent.
func (p *Publisher) awaitAcks(awake <-chan struct{}) {
	for p.Flight() > 0 {
		if maySleep := p.WakeWhen(); maySleep {
			select {
			case <-awake:
			case <-time.After(time.Until(p.AckDeadline())):
			}
		}
		_ = p.Collect(time.Now()) // a failure ends the epoch, and so the wait
	}
}

// storeMore is one round of Store: it collects the answers, begins an epoch if none runs, fills the window and
// publishes. When the repair's turn beside a running relay is over, it publishes no more, and ends the epoch once
// nothing is in flight. pause is the reason to try again later, and err ends the repair.
func (p *Publisher) storeMore(ctx context.Context, s *Supply) (pause, err error) {
	pause = p.Collect(time.Now())
	if failure, is := errors.AsType[*EpochError](pause); is && failure.taken() {
		p.countLostRace()
		return errTaken, nil
	}
	turnOver := s.turnOver()
	if turnOver && p.Flight() == 0 {
		p.endEpoch()
		return errTurn, nil
	}
	if pause == nil && !p.Publishing() {
		if pause, err = p.resumeSupply(ctx, s); err != nil {
			return nil, err
		}
	}
	// The window is filled before a pause, too: Store ends when it is empty and the supply has no more.
	if err := p.fill(ctx, s); err != nil {
		return nil, err
	}
	if pause != nil || turnOver {
		return pause, nil
	}
	return nil, p.publishSupply(s)
}

// turnOver reports whether the repair must leave the stream to a running relay. Only beside a relay does a repair have
// an origin of its own, and take turns.
func (s *Supply) turnOver() bool { return s.Origin.Repair() && time.Since(s.turnBegan) >= turnTime }

// countLostRace notes that a repair's epoch has ended because a relay took the sequence that it expected to get. After
// mostLost such races in a row, the next epoch's first message goes without a fence.
func (p *Publisher) countLostRace() {
	// One stored message does not end the series: it may be the one that went without a fence.
	if p.ended.counted > 1 {
		p.lostRaces = 0
		return
	}
	p.lostRaces++
}

// resumeSupply begins an epoch of a repair. pause is the reason to try again later, and err ends the repair.
func (p *Publisher) resumeSupply(ctx context.Context, s *Supply) (pause, err error) {
	plan := p.Resume(0) // a repair has no confirmed LSN
	resumed, err := plan.Run(ctx)
	if err != nil {
		return p.pauseOrEnd(err)
	}
	if s.recreated(resumed.stream) {
		p.Discard(resumed)
		return nil, fmt.Errorf("stream %s was recreated since the comparison", p.cfg.Stream)
	}
	if err := p.Apply(plan, resumed); err != nil {
		return p.pauseOrEnd(err)
	}
	// Apply has met an event whose message was removed, while the stream still has its id in the duplicate window. The
	// repair must wait until the stream has forgotten the id.
	if p.remembered {
		p.remembered = false
		p.endEpoch() // this epoch's L would be out of date after the pause
		return errRemembered, nil
	}
	return nil, nil
}

// pauseOrEnd decides what follows when an epoch of a repair could not begin. The repair ends if its first Run has
// failed, which leaves it without a link, or if the stream has lost messages, which outdates the comparison. Any other
// cause is only a pause.
func (p *Publisher) pauseOrEnd(cause error) (pause, err error) {
	if p.link == nil || errors.As(cause, new(*RegressedError)) {
		return nil, cause
	}
	return cause, nil
}

// fill reads events of a repair's supply into the window, until the window is full or the supply is exhausted. The
// events have no positions of their own, so each gets the LSN s.Before and a running number.
func (p *Publisher) fill(ctx context.Context, s *Supply) error {
	for !s.exhausted && !p.Full() {
		more, err := s.Next(ctx, p.Next())
		if err != nil {
			return err
		}
		if !more {
			s.exhausted = true
			break
		}
		index := uint32(p.Read()) //nolint:gosec // fewer rows than that
		p.Next().Position = outbox.Position{CommitLSN: s.Before, Index: index}
		p.window.next().doubtful = s.Doubtful != nil && s.Doubtful()
		p.Admit()
	}
	return nil
}

// publishSupply is Publish for a repair, which does not stop at a poison event: it reports the event, and goes on.
func (p *Publisher) publishSupply(s *Supply) error {
	for {
		err := p.Publish(time.Now())
		poison, is := errors.AsType[*outbox.PoisonError](err)
		if !is {
			return err
		}
		s.Passed(poison)
		p.window.at(p.window.sent + 1).done = true // Publish has stopped at this event
	}
}
