package pump

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/replication"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// ask opens a connection for a question and closes it again: an open one would block a smart shutdown of PostgreSQL.
func (p *Pump) ask(ctx context.Context, question func(context.Context, *pgx.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, p.askTimeout)
	defer cancel()
	conn, err := p.connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	return question(ctx, conn)
}

func (p *Pump) connect(ctx context.Context) (*pgx.Conn, error) {
	if p.cfg.Connect != nil {
		return p.cfg.Connect(ctx)
	}
	database, err := p.database()
	if err != nil {
		return nil, err
	}
	return pgx.ConnectConfig(ctx, database)
}

// inspect reads the state of slot, publication and tables in the catalogue.
func (p *Pump) inspect(ctx context.Context) (slot.State, error) { return p.inspectBy(ctx, p.ask) }

// observe adds what the last probe of the stream has shown.
func (p *Pump) observe(state slot.State) servers.Observation {
	return servers.WithStream(state, p.cfg.Slot, p.stream, p.newest)
}

// asker runs a question on a connection.
type asker func(ctx context.Context, question func(context.Context, *pgx.Conn) error) error

// inspectBy reads the state of slot, publication and tables on the connection that ask provides, and passes it to
// Config.Inspected on that connection. Config.Inspect, which the simulation sets, replaces both steps.
func (p *Pump) inspectBy(ctx context.Context, ask asker) (state slot.State, err error) {
	if p.cfg.Inspect != nil {
		return p.cfg.Inspect(ctx)
	}
	err = ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		state, err = slot.Inspect(ctx, conn, p.cfg.Slot)
		if err != nil || p.cfg.Inspected == nil {
			return err
		}
		return p.cfg.Inspected(ctx, conn, state)
	})
	return state, err
}

// inspectPeriodically is inspect on p.inspections, which it leaves open.
func (p *Pump) inspectPeriodically(ctx context.Context) (slot.State, error) {
	return p.inspectBy(ctx, func(ctx context.Context, question func(context.Context, *pgx.Conn) error) error {
		return p.inspections.inspect(ctx, p, question)
	})
}

// look inspects for a standby. It leaves the connection to stillTaken while somebody holds the slot.
func (p *Pump) look(ctx context.Context) (slot.State, error) {
	state, err := p.inspectPeriodically(ctx)
	if state.Slot == nil || !state.Slot.Active {
		p.inspections.close(ctx)
	}
	return state, err
}

// stillTaken reports whether the same walsender holds the slot as at the last inspection. This question costs
// PostgreSQL far less than an inspection. It reports false without asking if no holder is known, or the next inspection
// is due.
func (p *Pump) stillTaken(ctx context.Context) bool {
	if p.taken == nil || p.taken.pid == 0 || !time.Now().Before(p.lookAt) {
		return false
	}
	if p.cfg.Inspect != nil {
		state, err := p.cfg.Inspect(ctx)
		return err == nil && holderIn(state).pid == p.taken.pid
	}
	// Do not wait long: the connection's server may be gone, and another one promoted.
	ctx, cancel := context.WithTimeout(ctx, standbyLook)
	defer cancel()
	var pid int32
	err := p.inspections.ask(ctx, p, func(ctx context.Context, conn *pgx.Conn) (err error) {
		pid, err = slot.HolderPID(ctx, conn, p.cfg.Slot.Slot)
		return err
	})
	return err == nil && pid == p.taken.pid
}

// lately is the age up to which a message tells that its writer still runs.
const lately = 5 * time.Minute

// warnIfShared warns if the stream's newest message is recent, and from another relay. That is no error, because the
// writer may be this relay's predecessor: after a restore the cluster can have another system identifier, and a slot
// can be renamed.
func (p *Pump) warnIfShared(own outbox.Origin) {
	m := p.newest
	if m == nil || !m.FromRelay() || m.From(own) || time.Since(m.StoredAt) > lately {
		return
	}
	template := p.cfg.Publisher.Template.String()
	subjects, _ := stream.Pattern(template)
	onOwnSubject := stream.Covered([]string{subjects}, m.Subject)
	fencesStream := p.stream.Fence(p.cfg.Publisher.Fence, template) == stream.FenceStream
	if !onOwnSubject && !fencesStream {
		return // a message on another subject disturbs only a fence around the whole stream
	}
	p.log.Warn("another relay writes into the stream, unless this one has taken its place",
		"code", finding.StreamForeign, "stream", p.cfg.Publisher.Stream, "slot_there", m.Origin, "slot_here", own,
		"stored_at", m.StoredAt, "fix", stream.OwnStream)
}

// applyInspection makes an inspection the current one (p.catalogue), judges it, and puts its findings into the status
// and the log. If the publication has withheld rows, it sets p.gap, for noteGap to record.
//
// It returns an error if the server, the slot, the publication or the tables cannot be used. serverError decides
// whether an error about the server is a *FinalError. Any other is one, unless Config.Heal may remove its cause.
func (p *Pump) applyInspection(state slot.State) error {
	p.catalogue = state
	p.fallback.observe(state)
	p.ids.serial = hasSerialIDs(state, p.cfg.Slot.Layout)
	found := p.outboxFindings(state)
	p.noteInspection(state, found)
	if err := p.serverError(state.JudgeServer()); err != nil {
		return err
	}
	if state.Unpublished(p.cfg.Slot) {
		p.gap = "the publication withheld rows of the table for some time"
	}
	p.forgetClosedGap(found)
	if p.cfg.Publisher.Park {
		found = append(found, state.JudgePark(p.cfg.Slot, p.established)...)
	}
	for _, f := range found {
		if f.Level == finding.Warn {
			p.warn(f)
		}
	}
	return p.outboxError(found)
}

// outboxFindings judges the slot, the publication and the tables of an inspection.
func (p *Pump) outboxFindings(state slot.State) finding.List {
	// The stream is left out here, because its last probe may be old; noteGap judges it. But if the slot or the
	// publication is missing, only the stream can tell whether there was a slot before.
	seen := servers.WithoutStream(state)
	if state.Slot == nil || state.Publication == nil {
		seen = p.observe(state)
	}
	// A table that is gone or unpublished is only a warning while the relay has others.
	return state.Bearable(p.cfg.Slot, seen.JudgeOutbox(p.cfg.Slot))
}

// outboxError turns the findings about slot, publication and tables into an error, if one of them fails. The error is
// final, unless Config.Heal may remove its cause.
func (p *Pump) outboxError(found finding.List) error {
	err := found.Err()
	if err == nil {
		return nil
	}
	if p.cfg.Heal != nil && healable(found) {
		return err
	}
	return &FinalError{err}
}

// forgetClosedGap lets warn log the next gap, once the findings no longer show one.
func (p *Pump) forgetClosedGap(found finding.List) {
	gapOpen := slices.ContainsFunc(found, func(f finding.Finding) bool { return f.Code == finding.SlotGap })
	if !gapOpen {
		delete(p.warned, string(finding.SlotGap)+p.cfg.Slot.Command("relay repair")) // the key is code and fix
	}
}

// noteInspection puts an inspection and its findings into the status. It also forgets a gap that this process could not
// record, once the slot's record has been renewed.
func (p *Pump) noteInspection(state slot.State, found finding.List) {
	renewed := p.renewedSinceFailure(state)
	if renewed {
		p.gap = ""
	}
	p.note(func(s *Status) {
		s.Slot = state.Slot
		s.Provider = state.Provider
		s.SlotAt = time.Now()
		s.Parked = state.Parked()
		s.Findings = found.From(finding.Warn)
		if renewed {
			s.UnrecordedGap = ""
			s.GapSQL = ""
		}
	})
}

// renewedSinceFailure reports whether this process has failed to record a gap, and the slot's record has been renewed
// since. The record has the LSN at which the slot begins, and recording a gap moves that LSN.
func (p *Pump) renewedSinceFailure(state slot.State) bool {
	begin, recorded := state.Begin(p.cfg.Slot)
	return p.Status().UnrecordedGap != "" && recorded && begin.LSN != p.oldBegin
}

// applyInspectionToLead is applyInspection for a relay that does not lead yet, which must also have all tables that the
// slot serves.
func (p *Pump) applyInspectionToLead(state slot.State) error {
	if err := p.applyInspection(state); err != nil {
		return err
	}
	if err := state.JudgeServed(p.cfg.Slot).Err(); err != nil {
		return &FinalError{err}
	}
	return nil
}

// warn logs a finding once.
func (p *Pump) warn(f finding.Finding) {
	if key := string(f.Code) + f.Fix; !p.warned[key] {
		p.warned[key] = true
		p.log.Warn("a check of PostgreSQL reports a problem", "code", f.Code, "reason", f.Text, "fix", f.Fix)
	}
}

// serverError turns the findings about the server into an error, if one of them fails. For a relay that has neither led
// nor stood by, the error is final, unless each failure can pass while the server runs: a standby is promoted, or
// synchronous_standby_names is loaded again.
func (p *Pump) serverError(found finding.List) error {
	err := found.Err()
	if err == nil || p.established {
		return err
	}
	for _, f := range found.From(finding.Fail) {
		canPass := f.Code == finding.InRecovery || f.Code == finding.SynchronousStandby
		if !canPass {
			return &FinalError{err}
		}
	}
	return err
}

// unreadable turns replication.ErrPublicationUnknown into a *FinalError that names the cause, and returns any other
// error unchanged. If the publication is missing now, too, somebody has dropped it, and a new inspection says so.
// Otherwise it is younger than the WAL that the slot has yet to read (slot.TooOld).
func (p *Pump) unreadable(ctx context.Context, err error) error {
	if !errors.Is(err, replication.ErrPublicationUnknown) {
		return err
	}
	p.log.Error("the slot cannot be read", "code", finding.SlotUnreadable, "reason", err)
	if state, inspectErr := p.inspect(context.WithoutCancel(ctx)); inspectErr == nil {
		if unfit := p.applyInspection(state); final(unfit) {
			return unfit
		}
	}
	return &FinalError{slot.TooOld(p.cfg.Slot)}
}

// checkCatalogue inspects the catalogue from time to time: the replication stream does not show that somebody dropped
// the table or the publication, or that another server has become the primary.
func (l *leader) checkCatalogue(work context.Context, now time.Time) error {
	if l.check == nil {
		if !now.Before(l.checkAt) {
			l.startCheck(work, now)
		}
		return nil
	}
	if !l.check.ended() {
		return nil
	}
	check := l.check
	l.check = nil
	l.checkErr = check.err
	if check.err != nil {
		return l.checkFailed(check.err)
	}
	return l.checked(work, check.value, now)
}

// startCheck begins an inspection beside the loop. If this session still holds the slot, the task also brings the
// slot's record up to date.
func (l *leader) startCheck(work context.Context, now time.Time) {
	l.checkBeganAt = now
	l.checkAt = now.Add(checkEvery)
	sender := l.walsender(l.session)
	l.check = startTask(work, l.wake, func(ctx context.Context) (slot.State, error) {
		state, err := l.inspectBeside(ctx, sender)
		if err == nil && holderIn(state) == l.holder {
			_ = l.record(ctx, servers.WithoutStream(state), "") // the next check tries again
		}
		return state, err
	})
}

// checked applies the state that a check of the catalogue has read: it makes it the current inspection, lets the loop
// read on if a row has waited for it, and updates the status. It returns an error, which ends the session, if the
// session no longer holds the slot, or the slot, the publication or the tables have become unusable.
func (l *leader) checked(work context.Context, state slot.State, now time.Time) error {
	if holderIn(state) != l.holder {
		return fmt.Errorf("this session does not hold the slot on %s: the primary has changed, or has ended the session",
			state.Where)
	}
	if l.loginRefused {
		l.loginRefused = false
		l.log.Info("the catalogue can be read again")
	}
	l.noteUnlistedTables(state)
	l.rowAwaitsCheck = false // the loop reads on, and resolve decides about that row with the new inspection
	unfit := l.applyInspection(state)
	// A gap that this process could not record is written as soon as its role may do that.
	if unfit == nil && l.Status().UnrecordedGap != "" && state.Publication.MayRecord() {
		l.noteGap(work, state)
	}
	l.watchWalsender(state, now)
	l.publishStatus()
	return unfit
}

// noteUnlistedTables handles a slot that has come to serve a table that --table lacks. The leader only warns, and
// delivers up to the first row of that table. It discards the decoder's earlier decisions, so that this row is not
// skipped.
func (l *leader) noteUnlistedTables(state slot.State) {
	for _, f := range state.JudgeServed(l.cfg.Slot) {
		l.warn(f)
		l.decoder.Resolve(l.resolve)
	}
}

// checkFailed decides whether a failed check of the catalogue ends the session. It returns an error if PostgreSQL is
// stopping, or the next row cannot be decoded without a new inspection. Otherwise it logs the failure, and the session
// goes on with the last inspection.
func (l *leader) checkFailed(err error) error {
	if replication.ServerStopping(err) {
		return fmt.Errorf("read the catalogue: %w", errors.Join(replication.ErrServerStopping, err))
	}
	if l.rowAwaitsCheck {
		return fmt.Errorf("read the catalogue for a row of another table: %w", err)
	}
	if slot.Permanent(err) && !l.loginRefused {
		l.loginRefused = true
		explained := slot.Explain(err)
		l.log.Warn("the catalogue cannot be read: this session continues, but the next one could not begin",
			"code", finding.LoginRefused, "reason", explained, "fix", explained.Fix)
	}
	l.log.Debug("the catalogue could not be read", "err", err)
	return nil
}
