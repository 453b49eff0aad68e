package checkup

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/monitor"
	"github.com/relay/relay/internal/reconcile"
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

// Status has the checked settings of status.
type Status struct {
	servers.Config
	JSON   bool
	Limits Limits
	Relay  Relay
	rates  func(slot.State) monitor.WALRates // from earlier looks; nil if status looks only once
}

// answers has what the servers and the leader answered. A missing answer is nil and has an error.
type answers struct {
	state      *slot.State
	wal        serverWAL
	leader     *monitor.Self
	standby    *monitor.Self // of a relay that runs while there is no leader
	rows       *rowEstimate
	audit      *reconcile.Summary // as stored
	stream     stream.State
	accepted   setup.StreamSettings // zero if there are none
	consumers  []stream.Consumer
	maxPayload int64           // of the server
	last       *stream.Message // of the stream
	next       finding.List    // about the next event
	standbys   finding.List    // that hold events back
	overdue    bool
	still      time.Duration // for so long nothing has moved; 0 if something has, or if it was not checked
	stateErr   error
	leaderErr  error
	streamErr  error
	unknown    error // why the consumers are not known
}

// Look asks the servers and the leader once. It returns an error if PostgreSQL could not be asked; the report is valid
// in any case.
func (q Status) Look(ctx context.Context) (*StatusReport, *slot.State, error) {
	report, a := &StatusReport{Reasons: finding.List{}}, q.ask(ctx)
	if a.stateErr != nil {
		report.Reasons = append(report.Reasons, finding.Of("connection", a.stateErr))
	} else {
		q.addState(report, a)
		if report.Audit = a.audit; a.leader != nil {
			report.Audit = reconcile.Latest(a.audit, a.leader.Audit)
		}
		report.Reasons = append(report.Reasons, report.Audit.Findings()...)
	}
	report.addStream(q.Config, a.stream, a.streamErr)
	if a.streamErr == nil {
		report.Reasons = append(report.Reasons, setup.SettingsOf(a.stream).Findings(a.accepted)...)
		report.addConsumers(a.stream.Name, a.consumers, a.unknown, q.Limits.Consumer)
	}
	report.judge()
	var fixes servers.SetupFix
	for i := range report.Reasons {
		report.Reasons[i].Fix = fixes.Of(q.Typed(report.Reasons[i].Fix))
	}
	return report, a.state, a.stateErr
}

// ask asks PostgreSQL and NATS at the same time. It asks the leader after it knows the end of WAL, so that the answer
// covers it.
func (q Status) ask(ctx context.Context) *answers {
	a := &answers{}
	answered := make(chan struct{})
	var both sync.WaitGroup
	both.Go(func() {
		defer close(answered)
		ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
		defer cancel()
		a.streamErr = q.WithNATS(ctx, func(ctx context.Context, nc *nats.Conn) (err error) {
			a.maxPayload = nc.MaxPayload()
			a.stream, a.last, err = stream.InspectNewest(ctx, nc, q.NATS.JSDomain, q.Config.Stream)
			if err == nil {
				a.consumers, a.unknown = (&stream.Reader{Conn: nc, Domain: q.NATS.JSDomain, Stream: a.stream}).Consumers(ctx)
			}
			return err
		})
	})
	a.stateErr = q.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		return q.askPostgres(ctx, conn, a, answered)
	})
	both.Wait()
	if a.stateErr == nil {
		a.next = judgeNextEvent(ctx, q.Config, a.state, a.stream, a.maxPayload)
	}
	return a
}

func (q Status) askPostgres(ctx context.Context, conn *pgx.Conn, a *answers, nats <-chan struct{}) error {
	limited, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	state, err := slot.Inspect(limited, conn, q.Slot)
	if err != nil {
		return servers.Explain("cannot ask PostgreSQL", err)
	}
	a.state, a.standbys = &state, state.JudgeStandbySlots(0)
	a.wal = lookAtWAL(limited, conn, state)
	if a.audit, err = reconcile.LoadSummary(limited, conn, q.Slot.Slot); err != nil {
		return servers.Explain("cannot read the result of the audit", err)
	}
	if a.accepted, err = setup.Accepted(limited, conn, q.Slot.Slot); err != nil {
		return servers.Explain("cannot read the accepted settings of the stream", err)
	}
	s := state.Slot
	if q.Relay.URL != nil && s != nil && !state.InRecovery {
		asked, err := q.Relay.ask(limited, s)
		switch {
		case err == nil:
			a.leader = asked
		case s.Active:
			a.leaderErr = err
		default:
			a.standby = asked
		}
	}
	if a.leader != nil || s == nil || s.Type != "logical" || s.Lost() || s.UnconfirmedBytes == nil || *s.UnconfirmedBytes == 0 {
		return nil
	}
	select {
	case <-nats:
		a.rows = new(estimateRows(limited, conn, state, q.Config, a.last))
	case <-limited.Done():
	}
	switch {
	case !s.Active || state.InRecovery:
	case q.Limits.Lag != nil:
		a.overdue, err = waitForLag(ctx, conn, &state, *q.Limits.Lag)
	case q.rates == nil: // --watch shows by itself that nothing moves
		a.still = q.askProgress(limited, conn, a)
	}
	if (a.overdue || a.still > 0) && state.StandbySlots != nil { // a connected standby has had that time, too
		ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
		defer cancel()
		later, err := slot.Inspect(ctx, conn, q.Slot)
		if err != nil {
			return servers.Explain("cannot ask PostgreSQL", err)
		}
		a.standbys = later.JudgeStandbySlots(*state.FlushLSN)
	}
	return err
}
