package workflow

import (
	"context"
	"time"

	"github.com/relay/relay/pump"
)

// RetentionPasses returns a function that runs the next pass of a leader's retention, without slack.
func RetentionPasses(p Pipeline, age time.Duration) func(ctx context.Context, limit time.Duration) {
	w := &retentionWorker{
		Pipeline: p, age: age, status: func() pump.Status { return pump.Status{} }, partitions: keeperOfAll(p),
	}
	return func(ctx context.Context, limit time.Duration) { w.pass(ctx, 0, limit) }
}

// KeepAhead runs a leader's check of the partitions, and returns when it must be repeated at the latest.
func KeepAhead(ctx context.Context, p Pipeline) (retry time.Time) {
	return keeperOfAll(p).keepAhead(ctx)
}

// LastDelivery returns the evidence that the check for a clone reads from the stream.
func LastDelivery(ctx context.Context, p Pipeline, system string) (time.Time, error) {
	return p.lastDelivery(ctx, system)
}

func keeperOfAll(p Pipeline) *partitionKeeper {
	k := &partitionKeeper{Pipeline: p}
	k.tables.Store(&p.Slot.Tables)
	return k
}
