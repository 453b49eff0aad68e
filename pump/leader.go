package pump

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/checkpoint"
	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/replication"
	"github.com/relay/relay/slot"
)

// leader is a relay that holds the slot, for one session. Its fields belong to the loop; other goroutines only call
// wake.
type leader struct {
	*Pump
	session    *replication.Session
	holder     holder // this session's walsender; a check that shows another one ends the session
	watermark  *checkpoint.Watermark
	delay      *checkpoint.Delay
	gate       receiptGate
	gated      bool // at the last confirm, receipts held back the confirmation
	commits    commitGate
	origin     outbox.Origin
	start      pglogrepl.LSN // the slot's confirmed LSN when the session began
	endAtStart pglogrepl.LSN // the end of the WAL at that time
	awake      chan struct{} // has a value after a call of wake, until the loop takes it
	reading    atomic.Bool   // the loop waits for the session, not for awake
	gather     gather

	visitUntil   time.Time // the latest end of a session that cannot publish; zero: this session can
	resume       resume
	check        *task[slot.State] // reads the catalogue; nil if no check runs
	checkAt      time.Time         // when the next check is due
	loginRefused bool              // a check has failed permanently, and the log says so; until one succeeds
	still        standstill        // the last time in which this process did not run
	parking      parking
	verifier     verifier

	readTo pglogrepl.LSN // the server has sent everything up to here
	behind finding.Code  // why the walsender is behind, as logged; empty once it has caught up

	checkBeganAt   time.Time // when the last check began
	checkErr       error     // of the last check that has ended
	rowAwaitsCheck bool      // a row's table is unknown, so nothing is read until a check succeeds: see resolve

	halt       error     // the fault that the relay ends with; nil: somebody asked it to stop
	drainUntil time.Time // the end of the drain timeout; zero: the relay does not drain
	reconnects bool      // it drains only to change the protocol, and goes on leading
	atPoison   bool      // the relay halts, its next event is poison, and all events before that are stored

	reportAt time.Time // when the next status update for PostgreSQL is due
	paused   bool      // the loop does not read the socket, because the window is full or the relay drains
	statusAt time.Time // when the public status was last updated
	storedAt time.Time // when an event was last stored in this session
	caughtUp bool      // a keepalive has said that the server had nothing more to send; see awaitCatalogue

	mayStoreAgain bool // the stream may have removed events of an earlier session, and the log does not say so yet
}

// checkEvery is the time between two checks of the catalogue. It bounds the wait of a COMMIT after somebody has made a
// synchronous standby of the relay.
const checkEvery = 5 * time.Second

// lead relays on a lease until its session ends: it sets up a leader, runs its loop, and then ends the tasks and closes
// the session. It returns nil if ctx has ended, and either no event is pending or the drain timeout has passed.
func (p *Pump) lead(ctx context.Context, held *lease) error {
	now := time.Now()
	l := p.newLeader(held, now)
	l.session.Confirm(l.start)
	if p.cfg.Receipts != nil {
		p.cfg.Receipts.Notify(l.wake)
	}
	p.decoder.Resolve(l.resolve)
	p.ids.begin(p.newest, l.origin)
	p.publisher.Begin(l.origin, l.wake)
	if held.visit {
		l.beginVisit(now)
	} else {
		l.announce()
	}

	work, cancel := context.WithCancel(context.WithoutCancel(ctx)) // a stopping leader still needs its tasks
	unhook := context.AfterFunc(ctx, l.wake)
	defer func() {
		p.held.Store(nil)
		p.passed.Store(0)
		unhook()
		cancel()
		l.release(ctx)
	}()
	p.noteAlive(now)
	l.watchWalsender(p.catalogue, now)
	err := l.loop(ctx, work)
	p.followRenamedColumn(ctx, l.halt)
	// blame and unreadable only add a cause to the error: a standstill of this process, or the publication.
	return p.unreadable(ctx, l.blame(err))
}

// release ends the leader's tasks, closes their connections, lets the publisher idle, and closes the session.
func (l *leader) release(ctx context.Context) {
	l.endTasks()
	l.inspections.close(ctx)
	l.commits.conn.close(ctx)
	l.verifier.conn.close(ctx)
	l.publisher.Idle()
	_ = l.closeSession(ctx, l.session) // logs its error
}

// newLeader returns the leader for a lease. The watermark and both gates start at the slot's confirmed LSN, and the
// first attempt to begin an epoch is due at once.
func (p *Pump) newLeader(held *lease, now time.Time) *leader {
	confirmed := held.confirmed
	return &leader{
		Pump:       p,
		session:    held.session,
		holder:     held.holder,
		watermark:  checkpoint.New(confirmed),
		delay:      checkpoint.NewDelay(p.cfg.ConfirmDelay),
		gate:       receiptGate{receipts: p.cfg.Receipts, open: confirmed, held: confirmed},
		commits:    commitGate{open: confirmed, pollAt: now},
		origin:     outbox.Origin{Slot: p.cfg.Slot.Slot, System: held.session.System()},
		start:      confirmed,
		endAtStart: held.end,
		awake:      make(chan struct{}, 1),
		resume:     resume{retry: newRetry(p.cfg.Random), at: now},
		checkAt:    now.Add(checkEvery),
		readTo:     confirmed,
	}
}

// announce shows in the log and the status that this relay leads.
func (l *leader) announce() {
	l.log.Info("leading", "slot", l.cfg.Slot.Slot, "confirmed_lsn", l.start, "walsender_pid", l.session.PID(),
		"protocol", l.protocol())
	l.warnIfShared(l.origin)
	l.held.Store(new(l.holder))
	l.note(func(s *Status) {
		s.Sessions++
		s.Protocol = l.protocol()
	})
	l.setState(StateResuming, "")
}

// endTasks cancels the leader's tasks, and waits for them.
func (l *leader) endTasks() {
	if t := l.resume.task; t != nil {
		t.stop()
		if t.err == nil {
			l.publisher.Discard(t.value) // keeps the connection of the unused result for the next session
		}
	}
	if l.check != nil {
		l.check.stop()
	}
	if l.commits.poll != nil {
		l.commits.poll.stop()
	}
	if l.verifier.task != nil {
		l.verifier.task.stop()
	}
	if l.parking.task != nil {
		l.parking.task.stop()
	}
}

// wake ends the present wait of the loop. Any goroutine may call it.
func (l *leader) wake() {
	select {
	case l.awake <- struct{}{}:
	default:
	}
	if l.reading.Load() {
		l.session.Wake()
	}
}

// takeWake reports whether wake was called since the last wait. The loop then checks everything, and so finds the
// reason.
func (l *leader) takeWake() bool {
	select {
	case <-l.awake:
		return true
	default:
		return false
	}
}

// loop checks everything that may have changed, then waits for the next event, answer or deadline. In each state it
// reads from PostgreSQL, answers it and confirms. The end of ctx asks the relay to stop. work is the context of the
// tasks, which go on while the relay drains.
//
// collect, resuming and publishing use the connection to NATS, where a slow link can block them. So the clock is read
// again after each, or the next step's deadlines and delays would begin in the past.
func (l *leader) loop(ctx, work context.Context) error {
	for {
		l.takeWake()
		now := time.Now()
		l.noteTurn(now)
		l.askedToStop(ctx, now)
		l.collect(now)
		if err := l.resuming(work, time.Now()); err != nil {
			return err
		}
		if err := l.publishing(work, time.Now()); err != nil {
			return err
		}
		now = time.Now()
		l.pollCommits(work, now)
		if err := l.confirm(now); err != nil {
			return err
		}
		if err := l.checkCatalogue(work, now); err != nil {
			return err
		}
		l.verify(work, now)
		l.streamAgain(now)
		if done, err := l.draining(now); done {
			return err
		}
		if err := l.endVisit(now); err != nil {
			return err
		}
		if err := l.wait(now); err != nil {
			return err
		}
	}
}

// stateOr returns the state, unless the relay stops.
func (l *leader) stateOr(state State) State {
	if l.stops() {
		return StateDraining
	}
	return state
}

// confirm advances the confirmed LSN, and sends a status update if one is due. The watermark gives the highest LSN
// whose events are all stored. Three things can then hold that LSN back, in this order: receipts that are not written
// yet, the confirm delay, and commits that wait for a synchronous standby.
func (l *leader) confirm(now time.Time) error {
	// Only proved events may be confirmed. Proved is below Stored while acked events have yet to be read back from the
	// stream, and Merge bounds the watermark's memory in that time.
	l.watermark.Stored(l.publisher.Proved())
	l.watermark.Merge(l.publisher.Stored())
	low := l.gate.pass(l.watermark.Low())
	l.gated = low < l.watermark.Low()
	l.passed.Store(uint64(low))
	l.delay.Put(low, now)
	if l.confirmable() {
		l.session.Confirm(l.replicated(l.delay.Low(now)))
	}
	settled := l.watermark.Settled()
	due, err := l.session.Report(now, settled)
	if err != nil {
		return err
	}
	l.reportAt = due
	if now.Sub(l.statusAt) >= statusPace || settled {
		l.statusAt = now
		l.publishStatus()
	}
	return nil
}

// confirmable reports whether stored events may be confirmed now. With a confirm delay this needs an epoch: an
// unreachable broker may be losing what it acked, and only the begin of the next epoch shows that.
func (l *leader) confirmable() bool { return l.cfg.ConfirmDelay == 0 || l.publisher.Publishing() }

// statusPace is the time between two updates of the public status while the relay is busy.
const statusPace = 100 * time.Millisecond

// publishStatus copies the leader's figures into the public status, if they have changed.
func (l *leader) publishStatus() {
	events, bytes := l.publisher.Pending()
	shown := l.status.Load()
	confirmed := l.session.Confirmed()
	counts := l.publisher.Counts()
	unread := l.overdue() // the oldest end of the WAL that this session should have read by now, or zero
	heldBackBy := ""
	if unread.lsn > 0 {
		heldBackBy = l.catalogue.HeldBackBy(unread.lsn)
	}
	sameProgress := shown.Events == events && shown.Confirmed == confirmed && shown.Counts == counts
	sameLag := shown.CaughtUp == l.caughtUp && shown.UnreadSince.Equal(unread.at) && shown.HeldBackBy == heldBackBy
	if sameProgress && sameLag {
		return
	}
	l.note(func(s *Status) {
		s.Events = events
		s.Bytes = bytes
		s.Oldest = l.oldest()
		s.Confirmed = confirmed
		s.Counts = counts
		s.CaughtUp = l.caughtUp
		s.UnreadSince = unread.at
		s.HeldBackBy = heldBackBy
		if !l.storedAt.IsZero() {
			s.LastStored = l.storedAt
		}
	})
}

// oldest returns the commit time of the oldest pending event, zero if there is none.
func (l *leader) oldest() time.Time {
	if ev := l.publisher.Oldest(); ev != nil {
		return ev.CommitTime
	}
	return time.Time{}
}
