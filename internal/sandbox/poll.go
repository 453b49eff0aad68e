package sandbox

import (
	"context"
	"errors"
	"fmt"
	"time"
)

const pollInterval = 10 * time.Millisecond

// backoff returns the next pause of a wait: a question that has long been answered with no takes CPU from the awaited work.
func backoff(waited time.Duration) time.Duration { return min(pollInterval+waited/10, 10*pollInterval) }

// Until calls ask until it answers yes or returns an error, but not longer than limit or after the
// end of ctx. A busy machine gets more time, see [Stretch]. Tests use [WaitFor].
func Until(ctx context.Context, limit time.Duration, what string, ask func() (yes bool, err error)) error {
	err := poll(ctx, limit, func() (bool, error) {
		yes, err := ask()
		return yes || err != nil, err
	})
	if err != nil {
		return fmt.Errorf("wait up to %v until %s: %w", limit, what, err)
	}
	return nil
}

// errLimit is the error of poll when the time limit has passed.
var errLimit = errors.New("not within the time limit")

// poll calls cond until it returns true. After the stretched limit it returns errLimit, joined with cond's last error.
func poll(ctx context.Context, limit time.Duration, cond func() (bool, error)) error {
	for start := time.Now(); ; {
		done, err := cond()
		if done {
			return err
		}
		waited := time.Since(start)
		if waited > limit && waited > Stretch(limit) {
			return errors.Join(errLimit, err)
		}
		select {
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), err)
		case <-time.After(backoff(waited)):
		}
	}
}
