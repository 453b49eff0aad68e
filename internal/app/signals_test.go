package app

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"time"
)

// TestSignals sends signals to this very process, so it runs alone.
func TestSignals(t *testing.T) {
	forced := make(chan struct{})
	ctx, stop := withSignals(t.Context(), func() { close(forced) })
	defer stop()
	if err := syscall.Kill(syscall.Getpid(), syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	<-ctx.Done()
	if cause, ok := errors.AsType[*signalError](context.Cause(ctx)); !ok || cause.signal != syscall.SIGTERM {
		t.Errorf("cause %v", context.Cause(ctx))
	}
	select {
	case <-forced:
		t.Error("one signal was taken for two")
	default:
	}
	if err := syscall.Kill(syscall.Getpid(), syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	select {
	case <-forced:
	case <-time.After(time.Minute):
		t.Error("the second signal was not noticed")
	}
}
