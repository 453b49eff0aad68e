package pipeline

import (
	"cmp"
	"context"
	"time"

	"github.com/relay/relay/balance"
)

// RepairOptions configure Repair.
type RepairOptions struct {
	Where  string        // SQL condition, as for relay repair --where; it is executed, so it must be trusted
	Only   string        // SQL condition, as for relay repair --only; likewise
	Wait   time.Duration // for pending events to be stored; default 30 s
	DryRun bool          // only compare

	TakeOver bool // as relay repair --take-over
}

// Repair sends the missing events, recreates the slot if it is gone, and returns the comparison after that.
func (p *Pipeline) Repair(ctx context.Context, o RepairOptions) (*balance.Report, error) {
	flow, err := p.flow.Resolve(ctx)
	if err != nil {
		return nil, err
	}
	report, _, err := flow.Repair(ctx, balance.Repair{
		Config: balance.Config{Wait: cmp.Or(o.Wait, defaultWait)}, Where: o.Where, Only: o.Only, DryRun: o.DryRun, TakeOver: o.TakeOver,
		Agree:  func(balance.Plan) (bool, error) { return !o.DryRun, nil },
		Paused: func(reason string) { flow.Log.Info("sending pauses, trying again", "reason", reason) },
	})
	return report, err
}
