package workflow

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Repair sends the missing events, and recreates the slot if it is gone. It puts the pipeline's servers, log and
// options into r. done means that the repair has changed something.
//
// Beforehand it checks that the settings are those of the slot. Afterwards, except in a dry run, it stores them if
// --change-setup is given, or if it has created a slot for which no set-up was stored and none was lost.
func (p Pipeline) Repair(ctx context.Context, r balance.Repair) (report *balance.Report, done bool, err error) {
	if err := p.checkRepair(ctx); err != nil {
		return nil, false, err
	}
	newest, err := p.newest(ctx)
	if err == nil { // otherwise the repair reports the error
		p.warnRepeatedIDs(ctx, newest)
	}
	p.warnOfCopiedLedger(ctx)
	var establishes bool // the repair must store the set-up of the slot that it creates
	if !p.Stored.Found() {
		var isNew bool
		establishes, isNew = p.repairEstablishesSetup(ctx, newest)
		p.Given.IDHeader = p.repairSendsIDHeader(ctx, newest, isNew, r.DryRun)
		if p, err = p.with(p.Stored); err != nil { // puts that into effect
			return nil, false, err
		}
	}
	r.Config = p.comparing(r.Config, "repair")
	r.Log = p.Log
	r.Create = p.createOptions()
	r.Flags = p.effective().Flags() // for advice that erases the stored set-up
	report, done, err = r.Run(ctx)
	if err != nil || r.DryRun {
		return report, done, err
	}
	storesSetup := p.ChangeSetup || establishes && done
	if storesSetup {
		if err := p.remember(ctx, slot.Created{}, false); err != nil {
			return report, done, err
		}
	}
	if r.TakeOver {
		err = p.noteTakeOver(ctx)
	}
	return report, done, err
}

// warnOfCopiedLedger warns if logical replication has copied the ledger, and the role may not advance its sequence past
// the copied rows. The repair then sends its events, but writes no receipts. The warning names the grant.
func (p Pipeline) warnOfCopiedLedger(ctx context.Context) {
	var sequenceErr error
	_ = p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error { // the repair reports any other error
		access, err := state.CheckAccess(ctx, conn)
		if err == nil && access.Write {
			sequenceErr = ledger.Ledger{Conn: conn, Slot: p.Slot.Slot}.CheckSequence(ctx)
		}
		return err
	})
	if finding.Fix(sequenceErr) != "" {
		p.Log.Warn("the repair writes no receipts", finding.Attrs(sequenceErr)...)
	}
}

// repairEstablishesSetup reports whether a repair that has found no stored set-up must store its own. It must if it
// will create the slot, and no set-up was lost, as after slot drop --drop-publication: otherwise the next relay finds a
// ledger without a set-up, and takes that for a loss. After a real loss it must not, so that the relay checks and
// reports the loss. isNew means that the slot continues no earlier one.
func (p Pipeline) repairEstablishesSetup(ctx context.Context, newest *stream.Message) (establishes, isNew bool) {
	r, err := p.readLoss(ctx) // the repair has better words for a server that does not answer
	if err != nil || r.unreadable || r.catalog.Slot != nil {
		return false, false
	}
	if p.isNewSlot(r.catalog, newest) {
		return true, true
	}
	// The slot replaces a lost one, so the publication exists. If a set-up had been stored, the publication's owner
	// would have noted its ledger in the comment.
	neverStored := r.catalog.Publication.MayComment && !r.catalog.HadLedger(p.Slot)
	return neverStored, false
}

// repairSendsIDHeader reports whether a repair without a stored set-up sends the id header: if the stream's newest
// message has it, or if the repair begins a new set-up (isNew). A relay sends that header only if the stored set-up
// says so, so the repair must not begin to unless it can store one. To find that out, it may create relay_state.
func (p Pipeline) repairSendsIDHeader(ctx context.Context, newest *stream.Message, isNew, dryRun bool) bool {
	if hasIDHeader(newest) {
		return true
	}
	return isNew && (dryRun || p.prepareState(ctx))
}

// prepareState creates relay_state if the role may, and reports whether a set-up can be stored there.
func (p Pipeline) prepareState(ctx context.Context) bool {
	var access state.Access
	err := p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
		if err = state.Ensure(ctx, conn, p.Slot.Publication); err == nil {
			access, err = state.CheckAccess(ctx, conn)
		}
		return err
	})
	return err == nil && access.Update // the repair reports any other error than a lack of privileges
}
