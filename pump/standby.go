package pump

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/replication"
	"github.com/relay/relay/slot"
)

// The rhythm of a standby. Before it takes a free slot, it always looks at the broker again.
const (
	standbyLook     = time.Second      // from one look at the slot to the next
	wholeLook       = 5 * time.Second  // from one inspect to the next, while somebody else holds the slot
	brokerLook      = 30 * time.Second // from one look at the broker to the next
	brokerLookAgain = 5 * time.Second  // the same while this relay could not publish
	brokerPatience  = 10 * time.Second // for one look at the broker
)

// lease is a session that holds the slot.
type lease struct {
	session   *replication.Session
	holder    holder
	confirmed pglogrepl.LSN // the slot's confirmed LSN, read while the session held the slot
	end       pglogrepl.LSN // the end of the WAL at that time
	visit     bool          // this relay cannot publish, and holds the slot only to confirm WAL without events
}

// holder identifies the walsender that holds the slot. A pid alone can recur on another server.
type holder struct {
	timeline string
	where    string
	pid      int32
}

func holderIn(state slot.State) holder {
	if state.Slot == nil || state.Slot.ActivePID == nil {
		return holder{}
	}
	return holder{state.Timeline, state.Where, *state.Slot.ActivePID}
}

// Holds reports whether an inspection shows the slot held by the session in which this relay leads, on that session's
// server and timeline. It is safe for concurrent use.
func (p *Pump) Holds(state slot.State) bool {
	held := p.held.Load()
	return held != nil && *held == holderIn(state)
}

// standby tries to take the slot, again and again, until this relay holds it, an error is final, or ctx ends. A relay
// that could not publish leaves the slot alone, except for a visit: a short lease that only confirms WAL without
// events.
func (p *Pump) standby(ctx context.Context) (*lease, error) {
	p.visitAt = time.Now().Add(p.cfg.VisitEvery)
	p.refusedAt = time.Time{}
	defer p.inspections.close(ctx)
	for ctx.Err() == nil {
		p.noteAlive(time.Now())
		held, err := p.tryOrRetake(ctx)
		p.closeUnneeded(ctx)
		switch {
		case err == nil:
			p.established = true
			if !held.visit {
				p.said = "" // so that the next reason for standing by is logged, even if it is the same
			}
			return held, nil
		case final(err):
			return nil, err
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		}
		wait, err := p.standsBy(err)
		if err != nil {
			return nil, err
		}
		if !sleep(ctx, wait) {
			break
		}
	}
	return nil, context.Cause(ctx)
}

// closeUnneeded closes a standby's connection unless the next attempt will use it. It would block a smart shutdown.
func (p *Pump) closeUnneeded(ctx context.Context) {
	switch {
	case p.taken == nil:
		p.inspections.close(ctx)
	case time.Until(p.lookAt) <= standbyLook: // an inspection follows, and no poll of the slot's holder
		brief, cancel := context.WithTimeout(ctx, standbyLook) // as for a poll
		defer cancel()
		p.inspections.keepOrClose(brief, p)
	}
}

// standsBy puts the reason why this relay does not lead into its status and the log. It returns the time until the next
// attempt, or a final error.
func (p *Pump) standsBy(reason error) (time.Duration, error) {
	lockedOut := p.lockedOut(reason, time.Now())
	brokerErr, noBroker := errors.AsType[*brokerError](reason)
	p.note(func(s *Status) { s.NoBroker = noBroker })
	if taken, is := errors.AsType[*takenError](reason); is {
		p.standByForHolder(taken)
		return standbyLook, nil
	}
	if noBroker {
		p.standByForBroker(brokerErr)
		return standbyLook, nil
	}
	// A permanent error before this process has ever led or stood by is a wrong setting, and should fail the
	// deployment. Later the same error may pass, so it is retried.
	misconfigured := slot.Permanent(reason) && !p.established
	if misconfigured || lockedOut {
		explained := slot.Explain(reason)
		explained.Text = "cannot use PostgreSQL: " + explained.Error()
		return 0, &FinalError{explained}
	}
	return p.retryLater(reason), nil
}

// standByForHolder notes that somebody else holds the slot, and logs it unless the last reason was the same.
func (p *Pump) standByForHolder(taken *takenError) {
	p.established = true
	p.setState(StateStandby, "")
	if p.updateReason(taken.holder) {
		p.log.Info("standing by: the slot is held", "slot", p.cfg.Slot.Slot, "holder", taken.holder)
	}
}

// standByForBroker notes that this relay could not publish, and logs it unless the last reason was the same.
func (p *Pump) standByForBroker(err *brokerError) {
	p.established = true
	p.setState(StateStandby, err.Error())
	// Compare the fix, because the text of the error may contain a port that changes each time.
	if p.updateReason("NATS: " + finding.Fix(err)) {
		p.log.Warn("this relay could not publish: it leaves the slot to others",
			"code", finding.StandbyNotReady, "reason", err, "fix", finding.Fix(err))
	}
}

// retryLater puts a failure of PostgreSQL, or of an automatic repair, into the status and the log. It returns the time
// until the next attempt.
func (p *Pump) retryLater(reason error) time.Duration {
	explained := slot.Explain(reason)
	waitsFor := explained.Error()
	repairFails := explained.Code == finding.RepairFailed
	if !repairFails {
		waitsFor = "PostgreSQL: " + waitsFor
	}
	p.setState(StateStandby, waitsFor)
	backoff := p.retry.next()
	wait := backoff
	if !slot.Permanent(reason) { // a failover can end at any moment: only the log backs off further
		wait = min(wait, standbyLook)
	}
	// Attempts can follow each other faster than the backoff, but warnings do not.
	if now := time.Now(); !now.Before(p.warnAt) {
		p.warnAt = now.Add(backoff)
		attrs := append(finding.Attrs(explained), "backoff", wait.Round(time.Millisecond))
		if repairFails {
			p.log.Warn("the slot is not repaired, trying again", attrs...)
		} else {
			p.log.Warn("PostgreSQL cannot be used, trying again", attrs...)
		}
	}
	return wait
}

// updateReason keeps the reason for standing by in p.said, and reports whether it has changed.
func (p *Pump) updateReason(why string) (changed bool) {
	before := p.said
	p.said = why
	return why != before
}

// try makes one attempt to take the slot: it inspects the catalogue, probes the broker, records a gap if there is one,
// and opens a session if the slot is free. While somebody else holds the slot, try only reads the catalogue, so that
// PostgreSQL's log stays clean. A relay that could not publish takes the slot only for a visit, which confirms WAL
// without events, once it has seen the slot free for Config.VisitEvery. The error is a *takenError, a *brokerError, a
// *FinalError or PostgreSQL's.
func (p *Pump) try(ctx context.Context) (*lease, error) {
	// Between two inspections it is enough to know that the holder is the same, and that this relay could publish.
	if p.stillTaken(ctx) && p.publishable(ctx, false) == nil {
		return nil, p.taken
	}
	p.taken = nil
	p.lookAt = time.Now().Add(wholeLook)
	state, err := p.inspectToLead(ctx)
	if err != nil {
		return nil, err
	}
	taken := state.Slot.Active || state.Slot.Unfinished()
	if taken {
		p.visitAt = time.Now().Add(p.cfg.VisitEvery)
	}
	afresh := !taken // a relay that is about to take the slot needs a new response
	brokerErr := p.publishable(ctx, afresh)
	if brokerErr != nil && !p.visitDue(time.Now()) {
		return nil, &brokerError{brokerErr}
	}
	if taken {
		p.taken = takenIn(state)
		return nil, p.taken
	}
	p.noteGap(ctx, state)
	if brokerErr != nil {
		return p.acquireForVisit(ctx, brokerErr)
	}
	return p.acquire(ctx)
}

// takenIn returns the error that names the holder of the slot in an inspection.
func takenIn(state slot.State) *takenError {
	return &takenError{holder: state.Slot.HeldBy(), pid: holderIn(state).pid}
}

// acquireForVisit is acquire for a relay that cannot publish because of brokerErr. If another relay was faster, this
// relay's reason for standing by is still the broker.
func (p *Pump) acquireForVisit(ctx context.Context, brokerErr error) (*lease, error) {
	held, err := p.acquire(ctx)
	if _, overtaken := errors.AsType[*takenError](err); overtaken {
		return nil, &brokerError{brokerErr}
	}
	if err != nil {
		return nil, err
	}
	held.visit = true
	return held, nil
}

// inspectToLead inspects the catalogue, and lets Config.Heal replace the slot. It returns an error if anything in
// PostgreSQL, other than a holder of the slot, keeps this relay from leading.
func (p *Pump) inspectToLead(ctx context.Context) (slot.State, error) {
	state, err := p.inspectAfterLag(ctx)
	if err != nil {
		return state, err
	}
	if p.cfg.Heal != nil {
		state, err = p.heal(ctx, state)
		if err != nil {
			return state, err
		}
	}
	if state.Slot == nil || state.Publication == nil {
		// Only the stream can tell whether there was a slot before. publishable is called for its probe of the stream,
		// whose facts it leaves in p.stream and p.newest for applyInspection.
		_ = p.publishable(ctx, !state.InRecovery)
	}
	if err := p.applyInspectionToLead(state); err != nil {
		return state, err
	}
	return state, p.serverError(state.JudgeRole())
}

// publishable returns the reason why this relay could not publish, nil if it could. With afresh it asks the broker
// again; otherwise the last response counts until the next probe is due.
func (p *Pump) publishable(ctx context.Context, afresh bool) error {
	if !afresh && time.Now().Before(p.brokerAt) {
		return p.brokerErr
	}
	return p.probeBroker(ctx)
}

// probeBroker asks the broker, and returns the reason why this relay could not publish, nil if it could. It keeps that
// and the facts about the stream, and schedules the next probe.
func (p *Pump) probeBroker(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, brokerPatience)
	defer cancel()
	p.stream, p.newest, p.brokerErr = p.publisher.Probe(ctx)
	every := brokerLook
	if p.brokerErr != nil {
		every = brokerLookAgain
	}
	p.brokerAt = time.Now().Add(every)
	if p.brokerErr == nil {
		p.note(func(s *Status) { s.Untried = false })
	}
	return p.brokerErr
}

// acquire opens a session that holds the slot, and returns it as a lease, with the slot's confirmed LSN from a new
// inspection. It returns a *takenError if another relay was faster.
func (p *Pump) acquire(ctx context.Context) (*lease, error) {
	session, err := p.open(ctx)
	if slot.IsActive(err) {
		return nil, &takenError{holder: "another relay, just now"}
	}
	if err != nil {
		return nil, p.explainOpenFailure(ctx, err)
	}
	// Nobody else can move the slot now: its confirmed LSN is the start of this session.
	state, err := p.inspectOwn(ctx, session)
	if err != nil {
		// The server may have ended the session already, which frees the slot. closeSession then returns its reason.
		return nil, p.unreadable(ctx, errors.Join(err, p.closeSession(ctx, session)))
	}
	_ = p.record(ctx, servers.WithoutStream(state), "") // the leader's checks of the catalog try again
	held := &lease{session: session, holder: holderIn(state), confirmed: *state.Slot.ConfirmedFlushLSN}
	if state.FlushLSN != nil {
		held.end = *state.FlushLSN
	}
	return held, nil
}

// explainOpenFailure inspects the catalogue after a session could not be opened, because the slot may have been lost
// since the last inspection. It returns the final error that the inspection shows, and otherwise openErr. If the
// inspection itself fails, openErr proves nothing about the slot, and that failure is returned.
func (p *Pump) explainOpenFailure(ctx context.Context, openErr error) error {
	state, err := p.inspect(ctx)
	if err != nil {
		return err
	}
	if err := p.applyInspection(state); final(err) {
		return err
	}
	return openErr
}

// inspectOwn inspects the catalogue for a session that has just started. It returns an error unless this relay is fit
// to lead, and the session's walsender holds the slot.
func (p *Pump) inspectOwn(ctx context.Context, session *replication.Session) (slot.State, error) {
	state, err := p.inspect(ctx)
	if err != nil {
		return state, err
	}
	if err := p.applyInspectionToLead(state); err != nil {
		return state, err
	}
	s := state.Slot
	own := s.ActivePID != nil && uint32(*s.ActivePID) == session.PID()
	if !own || s.ConfirmedFlushLSN == nil {
		return state, fmt.Errorf("slot %q is not held by this session", p.cfg.Slot.Slot)
	}
	return state, nil
}

// open connects a walsender, and lets it take the slot.
func (p *Pump) open(ctx context.Context) (*replication.Session, error) {
	database, err := p.database()
	if err != nil {
		return nil, err
	}
	p.decoder.Reset()
	login, cancel := context.WithTimeout(ctx, p.cfg.SessionTimeout)
	defer cancel()
	session, err := replication.Connect(login, &database.Config, replication.Config{
		Slot:        p.cfg.Slot.Slot,
		Publication: p.cfg.Slot.Publication,
		Timeout:     p.cfg.SessionTimeout,
		Patience:    p.patience(),
		Streaming:   p.protocol() == protocolStreaming,
	}, p.decoder)
	if err != nil {
		return nil, err
	}
	return session, p.start(ctx, session)
}

// refusedFor is the time after which a relay without a session ends because PostgreSQL refuses its login. The relay
// reads the files that the database URL names again for each login, but a password in its environment never changes. So
// the relay ends, and its supervisor starts a new one with the new password.
const refusedFor = time.Minute

// lockedOut takes the reason why this relay does not lead, and reports whether PostgreSQL has refused its login for too
// long.
func (p *Pump) lockedOut(reason error, now time.Time) bool {
	switch {
	case !slot.IsRefused(reason):
		p.refusedAt = time.Time{}
	case p.refusedAt.IsZero():
		p.refusedAt = now
	}
	return !p.refusedAt.IsZero() && now.Sub(p.refusedAt) >= refusedFor
}
