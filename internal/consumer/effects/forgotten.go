package effects

import (
	"context"
	"fmt"
	"time"

	"github.com/relay/relay/stream"
)

// Forgotten returns how far the consumer's recorded horizon lies after the stream's first message, or 0. The messages
// in between need no record any more, and a JetStream consumer that is created again would apply those without one.
func (b *Balance) Forgotten(ctx context.Context, db *Database, s stream.State) (time.Duration, error) {
	// With a recorded start, inbox.Serve creates each JetStream consumer behind the horizon.
	if s.Messages == 0 || b.hasStart {
		return 0, nil
	}
	h, err := db.recordedHorizon(ctx, b.names)
	if err != nil {
		return 0, fmt.Errorf("find how far consumer %q has pruned: %w", b.Name, err)
	}
	// The lowest age that inbox.Prune allows has the margin already. Counting it again would warn of a healthy service.
	prunedBefore := h.Before.Add(-clockMargin)
	return max(0, prunedBefore.Sub(s.FirstTime)), nil
}
