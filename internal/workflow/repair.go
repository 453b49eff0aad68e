package workflow

import (
	"context"

	"github.com/relay/relay/balance"
)

// Repair sends the missing events, and recreates the slot if it is gone. It fills in the servers, r.Log and r.Create.
func (p Pipeline) Repair(ctx context.Context, r balance.Repair) (report *balance.Report, done bool, err error) {
	r.Config.Config, r.Log, r.Create = p.Config, p.Log, p.createOptions()
	if err := p.checkRepair(ctx); err != nil {
		return nil, false, err
	}
	if newest, err := p.newest(ctx); err == nil { // otherwise the repair reports the error
		p.warnRepeatedIDs(ctx, newest)
	}
	if report, done, err = r.Run(ctx); err == nil && p.ChangeSetup && !r.DryRun {
		err = p.bearable(p.storeSetup(ctx))
	}
	if err == nil && r.TakeOver && !r.DryRun {
		err = p.noteTakeOver(ctx)
	}
	return report, done, err
}
