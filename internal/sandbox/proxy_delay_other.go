//go:build !linux

package sandbox

import (
	"context"
	"time"
)

// waitOutDelay sleeps for d, or fails when the context ends.
func waitOutDelay(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
