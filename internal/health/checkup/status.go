package checkup

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/health/monitor"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Limits are the largest lags that the caller accepts; nil = any.
type Limits struct {
	Lag      *time.Duration
	LagBytes *int64
	Consumer *time.Duration // without an ack while messages wait; nil: such a consumer is only a warning
}

// StatusQuery has the checked settings of status.
type StatusQuery struct {
	servers.Config
	JSON   bool
	Limits Limits
	Relay  Relay
	Leader setup.Leader                      // as stored
	rates  func(slot.State) monitor.WALRates // from earlier looks; nil if status looks only once

	Guessed Guessed
	// ReadSetup is set if the stored set-up could not be read. Watch calls it before each further look until it succeeds.
	ReadSetup func(context.Context) (servers.Config, setup.Leader, error)

	searches *stream.Searches // of earlier looks; nil if status looks only once
}

// watching reports whether the query belongs to status --watch, which looks again and again.
func (q StatusQuery) watching() bool { return q.rates != nil }

// answers has the inspection, and the answers to the questions that only status has. A missing answer is nil.
type answers struct {
	*inspection
	view          *stream.View         // the stream with its consumers
	accepted      setup.StreamSettings // zero if there are none
	wal           serverWAL
	leader        *monitor.Self // the answer of the relay that holds the slot
	leaderErr     error         // why there is none, although the slot is held
	standby       *monitor.Self // of a relay that stands by, or that runs while there is no leader
	rows          *rowEstimate  // of the pending events; only if WAL is unconfirmed and no leader has answered
	sweep         *sweepReport  // of the audit, while it sweeps in slices
	nextEvent     finding.List  // a poison event at which the next relay would halt
	standbys      finding.List  // standbys for which PostgreSQL holds events back
	rollback      finding.List  // stored events that a failover or a restore has rolled back
	waitingRows   finding.List  // unpublished tables that have rows
	hosts         finding.List  // hosts of the database URL that are writable at once
	partitionsEnd finding.List  // partitioned tables that run out of partitions
	overdue       bool          // WAL from before the inspection was still unconfirmed after Limits.Lag
	still         time.Duration // for so long nothing has moved; 0 if something has, or if it was not checked
}

// Look runs relay status once: it asks both servers and the leader, and returns the report and PostgreSQL's state,
// which is nil if it could not be inspected. It returns an error if a question to PostgreSQL has failed; the report is
// valid in any case.
func (q StatusQuery) Look(ctx context.Context) (*StatusReport, *slot.State, error) {
	servers.Survey(ctx, q.Config) // asks the hosts of the database URL, so that the connections avoid a former primary
	a := &answers{inspection: inspectServers(ctx, q.Config, q.Guessed), hosts: servers.JudgeHosts(q.Config)}
	defer a.close(ctx)
	if slotIsElsewhere(a.state) { // as when the operator of a second service omits --slot
		return q.judgeElsewhere(a, a.askOwnSlots(ctx)), a.state, nil
	}
	a.askConsumers(ctx, cmp.Or(q.searches, &stream.Searches{}))
	if a.stateErr == nil {
		a.stateErr = a.askUntimed(ctx, func(ctx context.Context, conn *pgx.Conn) error { return q.askDelivery(ctx, conn, a) })
	}
	if a.stateErr == nil {
		a.stateErr = a.askStandbysAgain(ctx)
	}
	if a.stateErr == nil {
		a.nextEvent = a.checkNextEvent(ctx)
		a.waitingRows = a.checkWaitingRows(ctx)
		a.partitionsEnd = a.checkPartitionsEnd(ctx)
	}
	return q.judge(a), a.state, a.stateErr
}

// askConsumers sets a.view to the stream with its consumers, and marks those whose filters were made for another
// subject template than relay's. If the consumers cannot be listed, the view's Unknown has the error. Without a stream,
// a.view stays nil.
func (a *answers) askConsumers(ctx context.Context, searches *stream.Searches) {
	if a.stream == nil {
		return
	}
	ctx, cancel := a.forNATS(ctx)
	defer cancel()
	a.view = &stream.View{State: *a.stream}
	reader := &stream.Reader{Conn: a.nc, Domain: a.NATS.JSDomain, Stream: *a.stream}
	a.view.Consumers, a.view.Unknown = searches.Consumers(ctx, reader)
	reader.FindCutOff(ctx, a.view.Consumers, a.Slot.Slot, a.Subject.String())
}

// askDelivery fills in the answers about delivery. It asks PostgreSQL before the leader, whose answer thus covers the
// end of WAL that the inspection has seen. If WAL is unconfirmed and no leader has answered, it estimates the pending
// rows, and watches whether the slot moves.
func (q StatusQuery) askDelivery(ctx context.Context, conn *pgx.Conn, a *answers) (err error) {
	limited, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	a.standbys = a.state.JudgeStandbySlots(0) // with LSN 0, only disconnected standbys count
	a.wal = lookAtWAL(limited, conn, *a.state)
	if err := q.askStored(limited, conn, a); err != nil {
		return err
	}
	q.askRelay(limited, a)
	if a.leader != nil || !unconfirmed(a.state.Slot) {
		return nil
	}
	a.rows = new(a.estimateRows(limited, conn))
	if !a.state.Slot.Active || a.state.InRecovery { // no relay reads the slot here
		return nil
	}
	// With --confirm-delay the slot always lags by that delay, so it cannot show whether a shorter limit is kept.
	if limit := q.Limits.Lag; limit != nil && *limit >= q.Leader.ConfirmDelay {
		a.overdue, err = waitForLag(ctx, conn, a.state, *limit) // this wait may outlast the limited context
		return err
	}
	// With that delay the slot stands still on purpose, so it is watched only if a row is known to wait. --watch shows
	// by itself that nothing moves.
	stillOnPurpose := q.Leader.ConfirmDelay > 0 && a.rows.events == 0
	if !stillOnPurpose && !q.watching() {
		a.still = a.askProgress(limited, conn)
	}
	return nil
}

// askStored fills in the rolled-back events, the stream's accepted settings and the position of the audit's sweep.
func (q StatusQuery) askStored(ctx context.Context, conn *pgx.Conn, a *answers) (err error) {
	if a.rollback, err = reconcile.CheckRollback(ctx, conn, q.Slot, *a.state); err != nil {
		return servers.Explain("cannot read the ledger", err)
	}
	if silent := servers.Unanswered(q.Config); silent != nil && a.rollback != nil {
		a.rollback[0].Text += fmt.Sprintf("; that is false if %s is a former primary, and the application writes to %s, which does not answer",
			a.state.Where, strings.Join(silent, " or "))
	}
	if a.accepted, err = setup.Accepted(ctx, conn, q.Slot.Slot); err != nil {
		return servers.Explain("cannot read the accepted settings of the stream", err)
	}
	if a.sweep, err = askSweep(ctx, conn, q.Slot.Slot); err != nil {
		return servers.Explain("cannot read the position of the audit", err)
	}
	return nil
}

// askRelay asks the relay at q.Relay for its status. It sets a.leader if that relay holds the slot, and a.standby if it
// stands by for the slot or the slot is free. Otherwise it sets a.leaderErr.
func (q StatusQuery) askRelay(ctx context.Context, a *answers) {
	s := a.state.Slot
	if q.Relay.URL == nil || s == nil || a.state.InRecovery {
		return
	}
	switch asked, err := q.Relay.ask(ctx, s); {
	case err == nil:
		a.leader = asked
	case s.Active && !standsBy(asked, s):
		a.leaderErr = err
	default: // an error is expected: a standby's status comes with errNotLeader, else it is nil
		a.standby = asked
	}
}

// askStandbysAgain finds out whether synchronized_standby_slots is the cause of a stall that status has seen, and
// replaces a.standbys. Any standby lags for a moment, so the first inspection blames only disconnected standbys. This
// second one also blames a standby that still lacks the WAL that was flushed at the first.
func (a *answers) askStandbysAgain(ctx context.Context) error {
	stalled := a.overdue || a.still > 0 // the slot has exceeded the limit on the lag, or has not moved at all
	if !stalled || a.state.StandbySlots == nil {
		return nil
	}
	return a.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		later, err := slot.Inspect(ctx, conn, a.Slot)
		if err != nil {
			return servers.Explain("cannot ask PostgreSQL", err)
		}
		a.standbys = later.JudgeStandbySlots(*a.state.FlushLSN)
		return nil
	})
}
