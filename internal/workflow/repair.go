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

// Repair sends the missing events, and recreates the slot if it is gone. It fills in the servers, r.Log and r.Create.
func (p Pipeline) Repair(ctx context.Context, r balance.Repair) (report *balance.Report, done bool, err error) {
	if err := p.checkRepair(ctx); err != nil {
		return nil, false, err
	}
	newest, err := p.newest(ctx)
	if err == nil { // otherwise the repair reports the error
		p.warnRepeatedIDs(ctx, newest)
	}
	p.warnOfCopiedLedger(ctx)
	var establishes bool
	if !p.Stored.Found() {
		var isNew bool
		establishes, isNew = p.repairEstablishesSetup(ctx, newest)
		// A relay sends the header only if it finds it in the stored set-up, so without one the repair must not begin
		// to.
		canStoreSetup := func() bool { return r.DryRun || p.prepareState(ctx) }
		p.Given.IDHeader = hasIDHeader(newest) || isNew && canStoreSetup()
		if p, err = p.with(p.Stored); err != nil {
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

// warnOfCopiedLedger names the grant without which the repair sends its events, but writes no receipts.
func (p Pipeline) warnOfCopiedLedger(ctx context.Context) {
	var refusal error
	_ = p.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error { // the repair reports any other error
		access, err := state.CheckAccess(ctx, conn)
		if err == nil && access.Write {
			refusal = ledger.Ledger{Conn: conn, Slot: p.Slot.Slot}.CheckSequence(ctx)
		}
		return err
	})
	if finding.Fix(refusal) != "" {
		p.Log.Warn("the repair writes no receipts", finding.Attrs(refusal)...)
	}
}

// repairEstablishesSetup reports whether a repair without a stored set-up would create a slot that has lost none, as
// after slot drop --drop-publication, and whether that slot is new. Unless the repair stores a set-up, the next relay
// takes the new ledger for the sign of a loss. A real loss stays for that relay to check and report.
func (p Pipeline) repairEstablishesSetup(ctx context.Context, newest *stream.Message) (establishes, isNew bool) {
	r, err := p.readLoss(ctx) // the repair has better words for a server that does not answer
	if err != nil || r.unreadable || r.catalog.Slot != nil {
		return false, false
	}
	if p.isNewSlot(r.catalog, newest) {
		return true, true
	}
	// The slot replaces a lost one. If a set-up had been stored, the publication's owner would have noted its ledger.
	neverStored := r.catalog.Publication.MayComment && !r.catalog.HadLedger(p.Slot)
	return neverStored, false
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
