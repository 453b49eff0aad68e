package workflow

import (
	"context"
	"time"

	"github.com/relay/relay/pump"
)

// RetentionPasses returns a function that runs the next pass of a leader's retention, without slack.
func RetentionPasses(p Pipeline, age time.Duration) func(ctx context.Context, limit time.Duration) (unfinished bool) {
	w := &retentionWorker{Pipeline: p, age: age, status: func() pump.Status { return pump.Status{} }}
	return func(ctx context.Context, limit time.Duration) bool {
		return w.prune(ctx, 0, limit, w.keepAhead(ctx).due)
	}
}
