package workflow

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/setup"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
)

// errSetupChanged stops a relay so that Run can start one with the present set-up.
var errSetupChanged = errors.New("the stored set-up has changed")

// follower keeps one relay and the stored set-up in agreement. The pump consults it at every inspection of the catalog,
// also after it has taken the slot and before it reads an event, so no session begins with a stale or guessed set-up.
//
// One follower serves all the relays that Run starts in turn. If a relay must not go on, the follower stops it, and the
// cause tells Run whether to start another.
type follower struct {
	Pipeline                         // with the set-up of the running relay; Run replaces it between two relays
	stop     context.CancelCauseFunc // stops the running relay
	status   func() pump.Status      // of the running relay
	options  setup.Leader            // to record if this relay leads

	mu sync.Mutex // guards the following fields, because inspections can overlap
	// lastStored is the set-up that was last read or saved. It stays if the state is erased or its privileges are
	// revoked, so that the relay does not fall back on defaults.
	lastStored setup.Stored
	// joined has the tables that the slot serves, but that the stored set-up does not name yet. It is emptied once they
	// are stored.
	joined []outbox.Table
	// lossJudged means that nobody need ask again whether a set-up was lost. It is set once the stream has shown no
	// sign of one, the settings have been compared with the stream, or this relay has led.
	lossJudged bool
	saveErr    error // of the last save; nil after one that has succeeded
	start      serverStart

	// Each inspection sets these.
	failover   bool                 // the slot is a failover slot
	server     history.LeaderServer // the inspected server, as it is recorded if this relay leads there
	unreadable bool                 // the stored set-up could not be read, for example for lack of a privilege
}

// inspected is for pump.Config.Inspected, and so follows each inspection of the catalog. It rereads the stored set-up,
// and stops the relay if reasonToStop finds a reason. Otherwise a leader saves a set-up that is not completely stored
// yet. And any relay that sees that the slot has just been taken stores the start time of a restarted server.
func (f *follower) inspected(ctx context.Context, conn *pgx.Conn, catalog slot.State) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	stored, err := f.reload(ctx, conn, catalog)
	if err != nil {
		return err
	}
	if s := f.status(); !s.Leading() {
		f.forgetDeparted(catalog)
	}
	f.server = f.leaderServerOf(catalog)
	f.failover = catalog.Slot != nil && catalog.Slot.Failover != nil && *catalog.Slot.Failover
	reason, err := f.reasonToStop(ctx, catalog)
	if err != nil {
		return err
	}
	if reason != nil {
		f.stop(reason)
		return reason
	}
	unsaved := f.saveErr != nil || !stored.Complete
	if s := f.status(); s.Leading() && unsaved {
		f.saveAgain(ctx, conn)
	}
	f.storeStart(ctx, conn, catalog)
	return nil
}

// reasonToStop returns why the relay must not go on, or nil: its set-up is outdated, in conflict with the stored one or
// only a guess, or the server is a clone. err means that NATS could not be asked whether it is one.
func (f *follower) reasonToStop(ctx context.Context, catalog slot.State) (reason, err error) {
	if reason := f.checkOwnSetup(catalog); reason != nil {
		return reason, nil
	}
	if f.wouldUseGuess(ctx, catalog) {
		return errSetupLost, nil
	}
	lastLedOn := f.start.lastLeaderServer(f.lastStored.LastLeaderServer, f.server)
	return f.checkClone(ctx, lastLedOn, catalog)
}

// reload reads the stored set-up, and returns it; zero if there is none, or if it is unreadable, which f.unreadable
// then tells. A set-up that is found replaces f.lastStored, and empties f.joined if it names all of those tables.
func (f *follower) reload(ctx context.Context, conn *pgx.Conn, catalog slot.State) (setup.Stored, error) {
	load := setup.Load
	if catalog.KeepsLedger() { // the inspection has checked the privileges already
		load = setup.LoadGranted
	}
	stored, err := load(ctx, conn, f.Slot.Slot)
	if err != nil && !errors.Is(err, state.ErrUnavailable) {
		return stored, err
	}
	f.unreadable = err != nil
	if !stored.Found() {
		return stored, nil
	}
	f.lastStored = stored
	// f.joined has the tables that the slot has begun to serve, until the stored set-up names them. A standby that kept
	// them longer would bring back one that the operator removes later. With adds only missing tables.
	joinedAreStored := slices.Equal(stored.With(f.joined).Tables, stored.Tables)
	if joinedAreStored {
		f.joined = nil
	}
	return stored, nil
}

// saveAgain repeats save for a leader whose last save has failed, or that finds no complete set-up stored. If the state
// was unavailable at the last attempt, it does nothing until the role has the privileges.
func (f *follower) saveAgain(ctx context.Context, conn *pgx.Conn) {
	access, err := state.CheckAccess(ctx, conn)
	if err != nil {
		return
	}
	stillUnavailable := errors.Is(f.saveErr, state.ErrUnavailable) && !access.Write
	if stillUnavailable {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second) // a row may be waiting for this inspection
	defer cancel()
	f.save(ctx)
}

// forgetDeparted forgets the joined tables that have left the publication again. A table can come and go between two
// inspections of a standby, which then never sees it stored, and would bring it back when it takes over.
func (f *follower) forgetDeparted(catalog slot.State) {
	f.joined = slices.DeleteFunc(f.joined, func(name outbox.Table) bool {
		_, one := catalog.Of(f.Slot, name)
		return one.Table == nil || !one.Table.Member
	})
}

// wouldUseGuess reports whether the relay would use defaults in place of a lost or unreadable set-up, before those were
// compared with the stream. If the catalog cannot tell whether there was a set-up, it asks the stream, and reports
// false if NATS does not answer. Once f.lossJudged is set, it always reports false.
func (f *follower) wouldUseGuess(ctx context.Context, catalog slot.State) bool {
	if f.lossJudged {
		return false
	}
	verdict := judgeLoss(catalog, f.Slot, f.lastStored, f.unreadable)
	if verdict == askStream {
		verdict = f.askStream(ctx)
		f.lossJudged = verdict == notLost // or else a standby would ask NATS at each inspection
	}
	return verdict == lost
}

// checkOwnSetup returns errSetupChanged, on which Run restarts the relay, if a new relay would get another set-up than
// the running one. Otherwise it returns a conflict of the given settings. Without one, it adds any further tables that
// the slot serves to f.joined, and returns errSetupChanged for those, too.
func (f *follower) checkOwnSetup(catalog slot.State) error {
	updated, err := f.updated()
	if err != nil {
		return err
	}
	if outdated := setup.Diff(f.effective(), updated.effective()) != nil; outdated {
		return errSetupChanged
	}
	if err := f.checkGiven(updated, catalog); err != nil {
		return err
	}
	if tables := f.unlisted(catalog); tables != nil {
		f.joined = append(f.joined, tables...) // the next relay gets them from there
		return errSetupChanged
	}
	return nil
}

// checkGiven returns a conflict if the given settings name another stream or id column than the slot's set-up, unless
// --change-setup allows that.
func (f *follower) checkGiven(updated Pipeline, catalog slot.State) error {
	unsafe := f.lastStored.Changes(f.Given).Unsafe()
	if len(unsafe) == 0 {
		unsafe = updated.otherStream(catalog) // without a complete set-up, the slot's record names the stream
	}
	if len(unsafe) == 0 || f.ChangeSetup {
		return nil
	}
	return conflict("check the settings and the database URL; if the change is intended:\nrelay run --change-setup",
		"slot %q has another set-up: events would be lost or duplicated with %s", f.Slot.Slot, unsafe)
}

// unlisted returns the tables that the slot serves, and that neither the running relay nor f.joined has yet. Their rows
// can arrive before the stored set-up names them. A relay that was given its tables does not adopt others, and gets
// nil.
func (f *follower) unlisted(catalog slot.State) (tables []outbox.Table) {
	tablesAreStoredOnes := f.Given.Tables == nil && f.lastStored.Found()
	if !tablesAreStoredOnes {
		return nil
	}
	if catalog.Bearable(f.Slot, catalog.JudgeOutbox(f.Slot)).Err() != nil { // the pump reports that fault
		return nil
	}
	for _, other := range catalog.Others {
		_, err := catalog.Resolve(f.Slot, other)
		servedBySlot := err != nil // Resolve fails only for a table that the slot serves and this relay lacks
		if servedBySlot && !slices.Contains(f.joined, other.Name) {
			tables = append(tables, other.Name)
		}
	}
	return tables
}

// updated returns the pipeline with all that is known by now.
func (f *follower) updated() (Pipeline, error) {
	stored := f.lastStored
	if f.joined != nil {
		stored.Setup = stored.With(f.joined)
	}
	return f.with(stored)
}

// wantsFailover reports whether a new slot must be a failover slot.
func (f *follower) wantsFailover() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return human.ValueOr(f.Given.Over(f.lastStored.Setup).Failover, false)
}

// leading is for pump.Config.Leading. The relay has just taken the slot, so its settings become the stored set-up,
// together with the server on which it leads. It returns the timeline on which the slot was taken.
func (f *follower) leading(ctx context.Context) (timeline string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	// No event is delivered meanwhile. So if storeStart has just tried to store the server's start time, save must end
	// by the same deadline.
	if f.start.attempted() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, f.start.deadline)
		defer cancel()
	}
	f.save(ctx)
	f.ensureStartStored()
	return f.server.Timeline
}

// save stores the leader's settings, tables, options and server as the slot's set-up, which then becomes f.lastStored.
// A failure does not stop delivery: it stays in f.saveErr, and a later inspection tries again. The caller holds f.mu.
func (f *follower) save(ctx context.Context) {
	var saved setup.Stored
	err := f.store(ctx, func(s *setup.Stored) {
		f.replace(s)
		s.Setup = s.With(f.joined)
		s.LastLeaderServer = f.server
		s.Leader = f.options
		if f.failover {
			s.Failover = new(true)
		}
		saved = *s
	})
	// Stop looking for a lost set-up, even if the save has failed. The sign of a loss is a ledger without a stored
	// set-up, and from now on that ledger may be this relay's own.
	f.lossJudged = true
	switch {
	case err == nil:
		f.lastStored = saved
		f.joined = nil
	case errors.Is(err, state.ErrUnavailable) && !errors.Is(f.saveErr, state.ErrUnavailable): // warn only once
		f.warnUnstored(err)
	default:
		f.Log.Debug("the set-up could not be stored, trying again", "err", err)
	}
	f.saveErr = err
}
