package effects

import (
	"context"
	"fmt"
	"time"

	"github.com/relay/relay/stream"
)

// Forgotten returns for each service how far its recorded horizon lies after the stream's first message, or 0. The
// messages in between need no record any more, and a JetStream consumer that is created again would apply those without
// one. That is most urgent for a service whose JetStream consumer is gone.
//
// It compares only two times, so it is also above 0 if those messages have other subjects, or still have their records.
func (r *Report) Forgotten(ctx context.Context, db *Database, s stream.State) (map[string]time.Duration, error) {
	namesOf := map[string][]string{}
	for _, name := range r.Gone {
		namesOf[name] = []string{name}
	}
	for _, b := range r.Consumers {
		namesOf[b.Name] = b.names
	}
	forgotten := map[string]time.Duration{}
	if s.Messages == 0 {
		return forgotten, nil
	}
	for name, names := range namesOf {
		h, err := db.recordedHorizon(ctx, names)
		if err != nil {
			return nil, fmt.Errorf("find how far consumer %q has pruned: %w", name, err)
		}
		// The lowest age that inbox.Prune allows has the margin already. Counting it again would warn of a healthy service.
		prunedBefore := h.Before.Add(-clockMargin(ctx))
		forgotten[name] = max(0, prunedBefore.Sub(s.FirstTime))
	}
	return forgotten, nil
}
