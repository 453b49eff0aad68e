package publisher

import (
	"context"
	"fmt"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/stream"
)

const (
	// stagedTries is the number of refusals of one id before a step-down. One is no evidence: the server gives the same
	// answer while an earlier message with the id awaits its quorum.
	stagedTries = 3
	// stepDownEvery is the least time between two step-downs: an election interrupts every client of the stream.
	stepDownEvery = 30 * time.Second
)

// staged tracks an id that the stream's leader has recorded without storing its message: see
// [stream.State.KeepsRefusedIDs]. The event cannot be sent without its id, which consumers need, so only another leader
// ends the stall early.
type staged struct {
	id          string    // of the oldest event in flight when the last epoch failed
	refusals    int       // in a row
	due         bool      // the last epoch ended with refusal number stagedTries, or a later one
	steppedDown time.Time // when relay last asked for a step-down
}

// noteStaged handles an epoch that has failed on a staged id: before NATS 2.12 a cluster's leader keeps the id of a
// message that it has refused, and then refuses each retry. noteStaged counts such refusals of one event in a row,
// makes a step-down of that leader due after stagedTries, and returns the error to report, with e.Text rewritten. For
// any other failure it returns nil.
func (p *Publisher) noteStaged(e *EpochError) error {
	if e.EventID != p.staged.id || !e.staged { // the series of refusals is broken
		p.staged.id = e.EventID
		p.staged.refusals = 0
	}
	if !e.staged || !p.stream.KeepsRefusedIDs() {
		return nil
	}
	p.staged.refusals++
	if full := p.stream.JudgeLimits().Err(); full != nil { // the next leader would refuse it, too
		e.Text = full.Error()
		return &finding.Error{Code: e.Code, Err: e, Fix: finding.Fix(full)}
	}
	p.staged.due = p.staged.refusals >= stagedTries
	e.Text = fmt.Sprintf("the stream's leader has the id without a message: before NATS 2.12 it keeps the id of a refused message "+
		"for the duplicate window (%s)", p.stream.DuplicateWindow)
	fix := "upgrade to NATS 2.14; until then a new stream leader ends the stall (nats stream cluster step-down)"
	return &finding.Error{Code: e.Code, Err: e, Fix: fix}
}

// stepDown returns a function that asks the stream's leader to step down, for Resume.Run to call. That is due when the
// leader keeps refusing an event whose id it has without a message. stepDown returns nil if it is not due, if the last
// one was too recent, or without a fence: should the message be in the Raft log after all, only a fence keeps a new
// leader from storing the retry as well.
func (p *Publisher) stepDown() func(context.Context, *link) error {
	due := p.staged.due
	p.staged.due = false
	if !due || !p.fence.Guards() || time.Since(p.staged.steppedDown) < stepDownEvery {
		return nil
	}
	p.staged.refusals = 0
	p.staged.steppedDown = time.Now()
	p.log.Info("asking the stream's leader to step down: it keeps the id of a refused event", "leader", p.stream.Leader)
	domain := p.cfg.Conn.JSDomain
	name := p.cfg.Stream
	return func(ctx context.Context, l *link) error { return stream.StepDown(ctx, l.nc, domain, name) }
}
