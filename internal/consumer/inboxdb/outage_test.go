package inboxdb

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// A connection limit or a rotated password can lock the spare connection out, while the pool's sessions go on.
func TestFailedCommitWithoutTheSpareConnection(t *testing.T) {
	t.Parallel()
	d, err := Open(t.Context(), openPool(t), 0, slog.New(slog.DiscardHandler))
	must(t, err)
	d.Close() // of the spare connection alone
	ctx, cancel := context.WithTimeout(t.Context(), sandbox.Stretch(limit))
	defer cancel()
	untilTimeout := func(error) bool {
		select {
		case <-ctx.Done():
			return false
		case <-time.After(50 * time.Millisecond):
			return true
		}
	}
	d.Await(ctx, &LostError{Err: errors.New("a commit has failed"), begun: true}, time.Now(), untilTimeout)
	if ctx.Err() != nil {
		t.Error("the worker waits for the spare connection")
	}
}
