package checkup

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/health/monitor"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// judge makes the report from the answers: the figures, then the faults of both servers in the order of their causes,
// and the verdict of the worst. It is pure.
func (q StatusQuery) judge(a *answers) *StatusReport {
	r := &StatusReport{}
	streamErr := a.accepted.Advise(q.Stream, q.Subject.String(), q.StreamError(a.streamErr))
	if errors.Is(streamErr, errStreamGuessed) {
		r.Reasons.Add(finding.Unknown, "stream", finding.StreamUnknown, "", "the stream is not checked: %v", streamErr)
		streamErr = nil
	}
	facts := diagnosis.Facts{
		PostgresErr: a.stateErr, Stream: a.view, StreamErr: cmp.Or(a.dialErr, streamErr),
		Subject: q.Subject.String(), Fence: q.Fence, StallLimit: q.Limits.Consumer,
	}
	rightSlot := ""
	if a.stateErr == nil {
		rightSlot = a.seen.ForgottenSlot(q.Slot)
		r.Audit = a.latestAudit()
		r.Sweep = a.sweep
		facts.Catalog = a.postgresFindings(q.Slot)
		facts.Audit = r.Audit
		q.addState(r, a)
	}
	if a.view != nil {
		r.addStream(a.view, a.accepted)
	}
	q.conclude(r, a.guessed.omit(facts.Faults()), rightSlot)
	return r
}

// conclude adds the servers' faults to the report's reasons, orders all by their causes, completes their fixes,
// and sets the verdict. rightSlot is the fix for a forgotten --slot, or empty. It replaces each relay setup, because
// the stream then only seems to be missing, too.
func (q StatusQuery) conclude(r *StatusReport, faults finding.List, rightSlot string) {
	r.Reasons = diagnosis.Diagnose(append(faults, r.Reasons...))
	putRepairBeforeRun(r.Reasons)
	fixes := human.Fixes{Complete: q.Typed, Setup: rightSlot}
	for i := range r.Reasons {
		r.Reasons[i].Fix = fixes.Of(r.Reasons[i].Fix)
	}
	r.Verdict = verdictOf(r.Reasons.Worst())
}

// putRepairBeforeRun adds a caveat to the advice to start a relay if the slot has a gap. status lists that advice
// first, but a relay that starts before the repair stores its events before the missing ones.
func putRepairBeforeRun(reasons finding.List) {
	if !slices.ContainsFunc(reasons, func(f finding.Finding) bool { return f.Code == finding.SlotGap }) {
		return
	}
	for i, f := range reasons {
		if f.Code == finding.NoLeader && f.Fix != "" {
			reasons[i].Fix = human.Commented(f.Fix, "after the repair below, or new events overtake the missing ones")
		}
	}
}

// latestAudit returns the audit's stored summary, combined with the leader's if that has answered.
func (a *answers) latestAudit() *diagnosis.Summary {
	if a.leader == nil {
		return a.audit
	}
	return diagnosis.Latest(a.audit, a.leader.Audit)
}

// postgresFindings returns the findings of the catalog, followed by those of status's further questions to PostgreSQL.
func (a *answers) postgresFindings(cfg slot.Config) finding.List {
	catalog := a.withFailedRepair(withWaitingRows(a.state.Findings(cfg), a.waitingRows))
	return slices.Concat(catalog, a.state.JudgeServed(cfg), a.nextEvent, a.standbys, a.rollback, a.hosts, a.partitionsEnd)
}

// addStream reports the stream, the findings about its settings given the accepted ones, and its consumers.
func (r *StatusReport) addStream(v *stream.View, accepted setup.StreamSettings) {
	r.Stream = reportStream(v.State)
	r.Reasons = append(r.Reasons, setup.SettingsOf(v.State).Findings(accepted)...)
	r.addConsumers(v)
}

func verdictOf(worst finding.Level) string {
	switch worst {
	case finding.Fail:
		return VerdictBroken
	case finding.Behind:
		return VerdictBehind
	default:
		return VerdictOK
	}
}

// addSlot reports the slot and its holder. It adds a failure if the server is a primary with a usable slot that nobody
// holds.
func (r *StatusReport) addSlot(state *slot.State) {
	s := state.Slot
	if s == nil {
		return
	}
	r.Slot = ReportSlot(s)
	r.Leader = ReportLeader(s.Holder)
	r.Slot.MaxRetainedBytes = state.MaxSlotWALKeepBytes
	if r.Leader == nil && s.ActivePID != nil {
		r.Leader = &LeaderReport{PID: *s.ActivePID}
	}
	if !state.InRecovery && vacant(s) {
		r.Reasons.Add(finding.Fail, "leader", finding.NoLeader,
			"relay run\nif one has just ended, the last line of its log says why; relay doctor checks the pending rows",
			"no relay holds the slot %q: no event is delivered", s.Name)
	}
}

// vacant reports whether a relay could hold the slot, and none does.
func vacant(s *slot.Slot) bool {
	usable := s.Type == "logical" && !s.Lost() && !s.Unfinished()
	return usable && !s.Active && s.ActivePID == nil
}

// addLag reports the lag. Only the leader knows it in seconds, unless nothing is pending.
func (r *StatusReport) addLag(s *slot.Slot, leader *monitor.Self) {
	r.Lag.Bytes = s.UnconfirmedBytes
	switch {
	case leader != nil && leader.LagSeconds != nil:
		r.Lag.Seconds = leader.LagSeconds
	case s.Active && s.UnconfirmedBytes != nil && *s.UnconfirmedBytes == 0:
		r.Lag.Seconds = new(0.0)
	case !s.Active:
		r.Reasons.Add(finding.Unknown, "lag", finding.LagSecondsUnknown, "", "there is no leader that knows the lag in seconds")
	case leader != nil:
		r.Reasons.Add(finding.Unknown, "lag", finding.LagSecondsUnknown, "",
			"PostgreSQL has not reported yet that it has nothing more to send")
	default:
		r.Reasons.Add(finding.Unknown, "lag", finding.LagSecondsUnknown, "",
			"only the leader knows the age of the oldest pending event (--relay)")
	}
}

// judgeLag adds a reason for each limit that r.Lag exceeds. overdue means that status has itself waited limits.Lag in
// vain for the slot to catch up.
func (r *StatusReport) judgeLag(limits Limits, overdue bool) {
	if limits.LagBytes != nil && r.Lag.Bytes != nil && *r.Lag.Bytes > *limits.LagBytes {
		r.Reasons.Add(finding.Behind, "lag", finding.LagBytesExceeded, "",
			"%s of WAL are unconfirmed, over the limit of %s", human.Size(*r.Lag.Bytes), human.Size(*limits.LagBytes))
	}
	switch {
	case overdue:
		r.Reasons.Add(finding.Behind, "lag", finding.LagSecondsExceeded, "", "what was written %s ago is still unconfirmed",
			human.Span(*limits.Lag))
	case limits.Lag != nil && r.Lag.Seconds != nil && *r.Lag.Seconds > limits.Lag.Seconds():
		r.Reasons.Add(finding.Behind, "lag", finding.LagSecondsExceeded, "",
			"the oldest pending event is %s old, over the limit of %s",
			human.Span(human.LongTime(*r.Lag.Seconds)), human.Span(*limits.Lag))
	}
}

// addLeader copies what the leader has told of itself into the report, and adds a failure if it is not ready. r.Leader
// is nil if PostgreSQL has shown no holder of the slot.
func (r *StatusReport) addLeader(address Relay, s *monitor.Self) {
	name := address.name()
	if r.Leader == nil {
		return
	}
	r.Leader.State = &s.State
	r.Leader.WaitingFor = s.WaitingFor
	r.Leader.WaitingSince = s.WaitingSince
	r.Leader.URL = &name
	r.Leader.Protocol = s.Protocol
	r.Leader.DecodingSince = s.DecodingSince
	r.LastFailure = s.LastFailure
	r.LastError = s.LastError
	if !s.Ready {
		r.Reasons.Add(finding.Fail, "leader", finding.LeaderNotReady, fixOf(s), "the leader is not ready: %s",
			human.OneLine(human.ValueOr(s.Reason, s.State)))
	}
}

// addStandby warns if a relay for the slot runs without leading and is not ready, with that relay's reason. s is nil if
// no relay has answered. dialErr is why status cannot connect to NATS itself. That is reported already, so the same
// error in the relay's reason is not repeated.
func (r *StatusReport) addStandby(address Relay, s *monitor.Self, dialErr error) {
	if s == nil || s.Slot != r.Slot.Name || s.Ready {
		return
	}
	r.waitsForNATS = s.WaitsForNATS
	reason := human.OneLine(human.ValueOr(s.Reason, s.State))
	if dialErr != nil && strings.Contains(reason, human.OneLine(dialErr.Error())) {
		reason = "it waits for NATS"
	}
	r.Reasons.Add(finding.Warn, "leader", finding.StandbyNotReady, fixOf(s), "the relay at %s could not lead: %s", address.name(), reason)
}

// fixOf returns the fix for what a relay waits for.
func fixOf(s *monitor.Self) string {
	if s.LastFailure == nil || s.WaitingFor == nil {
		return ""
	}
	return human.ValueOr(s.LastFailure.Fix, "")
}

// addLeaderUnknown warns that the leader could not be asked, with err as the reason. It says nothing unless the
// operator has given the address: the default is only a guess at the local port.
func (r *StatusReport) addLeaderUnknown(address Relay, err error) {
	if !address.Given {
		return
	}
	code := finding.RelayUnreachable
	if errors.Is(err, errNotLeader) {
		code = finding.RelayNotLeader
	}
	r.Reasons.Add(finding.Warn, "leader", code, "give the address that the leader's log names, or leave --relay out", "%s",
		human.OneLine(err.Error()))
}

// addState reports what follows from the slot's state: its holder, its WAL, the pending events and the lag.
func (q StatusQuery) addState(r *StatusReport, a *answers) {
	r.addSlot(a.state)
	s := a.state.Slot
	if s == nil || s.Type != "logical" {
		return
	}
	if a.state.InRecovery { // only the primary knows the leader and the pending events
		r.Lag.Bytes = s.UnconfirmedBytes
		return
	}
	r.addWAL(a.state, q.walRates(a))
	switch {
	case a.leader != nil:
		r.addLeader(q.Relay, a.leader)
	case a.leaderErr != nil:
		r.addLeaderUnknown(q.Relay, a.leaderErr)
	default:
		r.addStandby(q.Relay, a.standby, a.dialErr)
	}
	r.addPending(a.state, a.wal, a.leader, a.rows)
	r.addLag(s, a.leader)
	r.judgeLag(q.Limits, a.overdue)
	r.addProgress(s, a.still)
}

// walRates returns how fast WAL is written, from the best source that knows it: the earlier samples of --watch, else
// the change since the leader's oldest recent sample, else the WAL since the last checkpoint.
func (q StatusQuery) walRates(a *answers) monitor.WALRates {
	if q.watching() {
		if own := q.rates(*a.state); own.Written != nil {
			return own
		}
	}
	// The two times are from the clocks of two machines, so a short span between them would give a wrong rate.
	const shortestSpan = leastCheckpoint * time.Second
	if a.leader != nil && a.leader.Look != nil && a.state.At.Sub(a.leader.Look.At) >= shortestSpan {
		if its := a.leader.Look.Rates(monitor.LookAt(a.state)); its.Written != nil {
			return its
		}
	}
	return monitor.WALRates{Written: a.wal.written}
}

// addPending reports how many events are pending, from the best source: the confirmed LSN, the leader, or an estimate.
func (r *StatusReport) addPending(state *slot.State, wal serverWAL, leader *monitor.Self, rows *rowEstimate) {
	s := state.Slot
	flagHint := "" // without a leader there is nobody to ask
	if s.Active {
		flagHint = " (--relay)"
	}
	switch {
	case s.Lost():
		r.Reasons.Add(finding.Unknown, "pending", finding.PendingUnknown, "", "the slot is lost: relay verify counts the missing events")
	case s.UnconfirmedBytes == nil:
		r.Reasons.Add(finding.Unknown, "pending", finding.PendingUnknown, "", "the slot has no confirmed LSN")
	case *s.UnconfirmedBytes == 0:
		r.Pending = pendingReport{
			Events: new(int64(0)), Exact: new(true), AtLeast: new(false), Source: new(pendingConfirmed),
			OldestAgeSeconds: new(0.0),
		}
	case leader != nil:
		r.Pending = pendingAtLeader(state, wal, leader)
	case rows != nil && rows.known:
		r.Pending = pendingReport{
			Events: new(rows.events), Exact: new(false), AtLeast: new(rows.atLeast), Source: new(PendingRows),
		}
		r.Reasons.Add(finding.Unknown, "pending", finding.PendingEstimated, "",
			"WAL is unconfirmed: the number of pending events is estimated from created_at; only a leader knows it%s", flagHint)
	default:
		why := "only a leader knows how many events are pending" + flagHint
		fix := ""
		if rows != nil && rows.reason != "" {
			why += ", and the table gives no estimate: " + rows.reason
			fix = rows.fix
		}
		r.Reasons.Add(finding.Unknown, "pending", finding.PendingUnknown, fix, "WAL is unconfirmed: %s", why)
	}
}

// pendingAtLeader returns the leader's count of the pending events. It counts only those in its memory, so the number
// is a lower bound if more can wait in the WAL, or behind a full window.
func pendingAtLeader(state *slot.State, wal serverWAL, leader *monitor.Self) pendingReport {
	allSent := wal.sent != nil && state.FlushLSN != nil && *wal.sent >= *state.FlushLSN
	// A leader that does not know its lag has not yet heard that PostgreSQL has nothing more to send.
	exact := allSent && !leader.Full && leader.LagSeconds != nil
	return pendingReport{
		Events: new(int64(leader.Events)), Exact: new(exact), AtLeast: new(!exact), Source: new(PendingLeader),
		OldestAgeSeconds: leader.LagSeconds,
	}
}

// addProgress reports a leader that makes no progress. still is how long status has seen nothing move; 0 if something
// has, or if it has not watched.
func (r *StatusReport) addProgress(s *slot.Slot, still time.Duration) {
	if still == 0 {
		return
	}
	address := "ADDRESS"
	if s.Holder != nil && s.Holder.Address != "" && s.Holder.Address != "local" {
		address = s.Holder.Address
	}
	r.Reasons.Add(finding.Behind, "leader", finding.NoProgress,
		"relay status --relay http://"+address+":9464\nor read its log, which says why",
		"%s of WAL are unconfirmed, and for %s nothing was confirmed or stored: "+
			"relay is stuck, or PostgreSQL reads a large transaction",
		human.SizeOr(s.UnconfirmedBytes), human.Span(still))
}

// addWAL reports how fast WAL is written, and when the slot is lost if nothing is confirmed from now on. It adds a
// warning or a failure if the slot is in danger.
func (r *StatusReport) addWAL(s *slot.State, rates monitor.WALRates) {
	if r.Slot == nil || s.InRecovery {
		return
	}
	r.Slot.WALBytesPerSecond = rates.Written
	danger := monitor.JudgeSlot(s.Slot, s.Provider, rates)
	r.Slot.LostInSeconds = danger.LostIn
	reportedAlready := s.Slot.Lost() || s.Slot.WALStatus == "unreserved" // among the slot's own findings
	if danger.Level >= finding.Warn && !reportedAlready {
		r.Reasons = append(r.Reasons, danger.Finding)
	}
}
