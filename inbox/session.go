package inbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// session is one replica's time on a JetStream consumer: it lasts until JetStream serves another process. It reads the
// deliveries into the lanes of its workers. It is safe for concurrent use.
type session struct {
	*workers
	consumer  jetstream.Consumer
	info      *jetstream.ConsumerInfo   // from before the session
	pinned    bool                      // JetStream serves one process at a time
	missed    chan struct{}             // a delivery did not reach this session
	pinPeriod atomic.Pointer[pinPeriod] // nil before the first delivery
	filtered  atomic.Bool               // the consumer has had a filter during this session
	expired   chan span                 // messages that left the stream before their delivery
}

func (s *service) newSession(from source, log *slog.Logger) *session {
	next := &session{
		consumer: from.consumer,
		info:     from.info,
		pinned:   pinned(from.info.Config),
		missed:   make(chan struct{}, 1),
		expired:  make(chan span, expiredBacklog),
	}
	next.workers = &workers{
		runner: s.newRunner(scopeOf("consumer", from.info.Stream, from.info.Name), log),
		lanes:  newCountedLanes(&s.payloads.bytes),
		origin: next,
	}
	return next
}

// pinPeriod is the time in which JetStream serves this process.
type pinPeriod struct {
	pin   string    // the Nats-Pin-Id of its deliveries; "" until one has that header
	since time.Time // when its first delivery arrived
}

// errReplaced ends a session: JetStream serves another process, or did for a moment.
var errReplaced = errors.New("another process is served")

// consume runs one session after the other on a JetStream consumer. A session that has lost the pin, or whose lanes
// have overflowed, is followed by the next. Any other error is returned, and the end of ctx gives nil.
func (s *service) consume(ctx context.Context, from source) error {
	log := s.Log
	if len(s.Partitions) > 0 {
		log = log.With("partition", from.info.Name)
	}
	for {
		err := s.newSession(from, log).run(ctx, from)
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, errReplaced):
			log.Info("JetStream serves another process, or did for a moment: this one has given its events back and stands by")
		case !errors.Is(err, errOverflow):
			return err
		}
	}
}

// run consumes until the session is replaced, its lanes overflow, or outer ends, and returns the cause. Then it
// gives the events that are not in work back to JetStream, frees the pin if it can, and reports the events that will
// not come again because they have expired meanwhile. It retries nothing after its end.
//
// Handlers that have begun may finish, until outer has ended StopTimeout ago. The next session does not wait for a
// handler that hangs: whoever gets the same event meanwhile waits in the database.
func (s *session) run(outer context.Context, from source) error {
	// The expiryWatch comes first, because the first pull request moves the consumer past what has expired.
	expiry, at := s.newExpiryWatch(outer, from)
	if outer.Err() != nil { // the look may be incomplete, so the next replica must find the position unchanged
		return context.Cause(outer)
	}
	messages, err := s.consumer.Messages(s.pullOptions(s.info.Config)...)
	if err != nil {
		return fmt.Errorf("consume: %w", err)
	}
	workersDone := s.startWorkers(outer)
	ctx, end := context.WithCancelCause(outer)
	var helpers sync.WaitGroup
	helpers.Go(func() { end(s.extendAcks(ctx, s.info.Config.AckWait/3)) })
	helpers.Go(func() { s.resumeWhenComplete(ctx, s.info.Config.AckWait) })
	helpers.Go(func() { s.watch(ctx) })
	helpers.Go(func() { expiry.run(ctx) })
	end(s.read(ctx, messages, at, from.headersOnly)) // returns when the session is over; the first cause counts

	// The events that no worker has go back now.
	idle := append(s.stopWorkers(), drain(messages)...)
	giveBack(idle)
	s.handOver(ctx, workersDone)
	helpers.Wait()

	// Those that the workers leave undone go back when the last handler has returned, which may be after this session.
	s.handlers.Go(func() {
		<-workersDone
		unfinished := s.lanes.all()
		giveBack(unfinished)
		s.reportForgotten(outer, unfinished, expiry.seen.last)
	})
	s.reportForgotten(outer, idle, expiry.seen.last)
	return context.Cause(ctx)
}

// How long a replica waits when it hands over.
const (
	handOverPatience = 250 * time.Millisecond // for its handlers
	unpinTimeout     = 2 * time.Second        // for those and JetStream together
)

// handOver frees the pin, so that the next replica need not wait until it expires.
//
// It also gives back the events of slow handlers, because the next replica handles nothing before it has all events
// without an ack. That replica then waits in the database for the slow events alone.
func (s *session) handOver(ctx context.Context, finished <-chan struct{}) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), unpinTimeout)
	defer cancel()
	if s.Stream == nil || !s.pinned {
		return
	}
	wait(finished, handOverPatience)
	if holds, err := s.holdsPin(ctx); err != nil || !holds {
		return
	}
	giveBack(s.lanes.all())
	if err := s.Stream.UnpinConsumer(ctx, s.info.Name, s.info.Config.PriorityGroups[0]); err != nil {
		s.Log.Warn("the pin was not freed, so the next replica waits until it expires: this NATS user needs CONSUMER.UNPIN", "reason", err)
	}
}

// holdsPin asks JetStream whether it still serves this session.
func (s *session) holdsPin(ctx context.Context) (bool, error) {
	if s.pinPeriod.Load() == nil { // the pin comes with the first delivery
		return false, nil
	}
	info, err := s.consumer.Info(ctx)
	if err != nil {
		return false, err
	}
	return s.isPinnedIn(info), nil
}

// replaced reports whether JetStream is known to serve another process, which may have ended this one's transactions.
func (s *session) replaced(ctx context.Context) bool {
	if !s.pinned {
		return false
	}
	holds, err := s.holdsPin(ctx)
	return err == nil && !holds
}

func (s *session) isPinnedIn(info *jetstream.ConsumerInfo) bool {
	own := s.pinPeriod.Load()
	return own != nil && len(info.PriorityGroups) > 0 && info.PriorityGroups[0].PinnedClientID == own.pin
}

// read puts the deliveries into the lanes, until ctx ends or the session cannot go on: the pin is lost, the consumer or
// the connection is gone, or the lanes overflow. On the way it pauses the lanes after a delivery that it has missed,
// and checks whether messages that JetStream has skipped have expired. at is the consumer's position before the
// session, and headersOnly allows messages without their payloads.
func (s *session) read(ctx context.Context, messages jetstream.MessagesContext, at position, headersOnly bool) error {
	pauses := newPauses(serverFirstPause, serverMaxPause)
	untilEnd := jetstream.NextContext(ctx)
	var lastNumber uint64 // the number of the last delivery; 0 makes all deliveries before this session count as missed
	maxAckPending := s.info.Config.MaxAckPending
	for {
		msg, err := messages.Next(untilEnd)
		if errors.Is(err, jetstream.ErrNoHeartbeat) && s.deleted(ctx) {
			err = jetstream.ErrConsumerDeleted
		}
		switch {
		case err != nil && ctx.Err() != nil:
			return nil
		case endsDeliveries(err):
			return fmt.Errorf("consume: %w", err)
		case err != nil: // an unreachable server
			pause := pauses.NextBackOff()
			s.repeatedLog().Warn("JetStream delivers no events, trying again", "reason", err, "pause", pause)
			wait(ctx.Done(), pause)
			continue
		}
		pauses.Reset()
		d, err := s.accept(msg, headersOnly)
		if err != nil {
			return err
		}
		missedSome := d.number > lastNumber+1
		if missedSome && s.pinned {
			s.missedDelivery()
		}
		lastNumber = d.number
		if skipped, ok := at.advance(d); ok {
			s.checkJump(ctx, d, skipped)
		}
		s.lanes.put(d)
		s.warnOfMemory()
		if maxAckPending, err = s.checkBound(ctx, maxAckPending); err != nil {
			return err
		}
	}
}

// accept makes a delivery of a message. It gives the message back and returns an error if the session has lost the pin,
// or if the message was stripped of its payload and headersOnly is not set.
func (s *session) accept(msg jetstream.Msg, headersOnly bool) (*delivery, error) {
	d, err := receive(msg)
	if err != nil {
		return nil, fmt.Errorf("consume: %w", err)
	}
	if !s.acceptPin(d) {
		_ = msg.Nak()
		return nil, errReplaced
	}
	if d.lacksPayload() && !headersOnly {
		_ = msg.Nak()
		return nil, headersOnlyError(d.Stream, s.info.Name)
	}
	// receive counts each earlier delivery as a failed attempt, but a delivery may also have gone to a process that
	// ended without trying. So the event keeps at least two attempts here, if Attempts allows two.
	d.attempts = max(0, min(d.attempts, s.Attempts-2))
	return d, nil
}

func (s *session) deliveredBy() *jetstream.ConsumerInfo { return s.info }

// endsDeliveries reports whether waiting for the next message is of no use after this error.
func endsDeliveries(err error) bool {
	return errors.Is(err, jetstream.ErrMsgIteratorClosed) || errors.Is(err, nats.ErrConnectionClosed) ||
		errors.Is(err, jetstream.ErrConsumerDeleted) || gone(err)
}

// acceptPin reports whether a delivery belongs to this session's pin period. The first delivery begins that period,
// and so does the first one with a pin. Any other pin after that means that JetStream has unpinned this process in
// between.
func (s *session) acceptPin(d *delivery) bool {
	own := s.pinPeriod.Load()
	pin := d.pin()
	if own == nil || own.pin == "" && pin != "" {
		s.pinPeriod.Store(&pinPeriod{pin: pin, since: time.Now()})
		return true
	}
	return pin == own.pin
}

// deleted asks whether the consumer is gone: JetStream tells that only to a pull request that is waiting at the time.
func (s *session) deleted(ctx context.Context) bool {
	_, err := s.consumer.Info(ctx)
	return gone(err)
}

func gone(err error) bool {
	return errors.Is(err, jetstream.ErrConsumerNotFound) || errors.Is(err, jetstream.ErrStreamNotFound)
}

// drain ends the deliveries, and returns the messages that were sent and not read.
func drain(messages jetstream.MessagesContext) (unread []*delivery) {
	messages.Drain()
	for {
		msg, err := messages.Next(jetstream.NextMaxWait(time.Second)) // an unreachable broker sends no end
		if err != nil {
			return unread
		}
		if d, err := receive(msg); err == nil { // otherwise it has no subject for a nak either
			unread = append(unread, d)
		}
	}
}

// giveBack has JetStream deliver events again at once. An event whose nak is lost comes when its ack deadline has
// passed.
func giveBack(all []*delivery) {
	for _, d := range all {
		_ = d.msg.Nak()
	}
}

// The pauses between attempts to reach a server.
const (
	serverFirstPause = 50 * time.Millisecond
	serverMaxPause   = 5 * time.Second
	databaseMaxPause = 2 * time.Second // all events wait for this one
)

func newPauses(first, most time.Duration) *backoff.ExponentialBackOff {
	b := backoff.NewExponentialBackOff()
	b.InitialInterval = first
	b.RandomizationFactor = 0.2
	b.Multiplier = 2
	b.MaxInterval = most
	b.Reset()
	return b
}

// extendAcks keeps extending the ack deadlines of all events that are here, so that JetStream does not deliver them
// again. It returns nil when ctx ends, or errReplaced if the pin is lost, which ends the session.
func (s *session) extendAcks(ctx context.Context, every time.Duration) error {
	tick := time.NewTicker(max(every/2, time.Millisecond)) // an AckWait without a unit would give 0
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if err := s.extendOlder(ctx, every); err != nil {
			return err
		}
	}
}

// extendOlder extends the ack deadlines of the events that were delivered or last extended at least age ago.
//
// If JetStream serves another process by now, that process waits for these events before it handles those that follow,
// and an extension would keep it waiting. So extendOlder checks the pin first, and returns errReplaced if it is lost.
func (s *session) extendOlder(ctx context.Context, age time.Duration) error {
	now := time.Now()
	old := slices.DeleteFunc(s.lanes.all(), func(d *delivery) bool { return now.Sub(d.extended) < age })
	if len(old) == 0 { // most events are done before they need an extension
		return nil
	}
	if s.pinned {
		holds, err := s.holdsPin(ctx)
		if err != nil {
			// An extension would not arrive either: the events are delivered again, and have no second effect.
			return nil
		}
		if !holds {
			return errReplaced
		}
	}
	for _, d := range old {
		d.extended = now
		_ = d.msg.InProgress()
	}
	return nil
}

// wait reports false if ending was closed before d had passed.
func wait(ending <-chan struct{}, d time.Duration) bool {
	select {
	case <-ending:
		return false
	case <-time.After(d):
		return true
	}
}

func ended(ending <-chan struct{}) bool {
	select {
	case <-ending:
		return true
	default:
		return false
	}
}
