package sandbox

import (
	"testing"
	"time"
)

// AnyMoment waits for a random time, before a fault that must be able to come at any moment.
func AnyMoment(t testing.TB, least, most time.Duration) {
	t.Helper()
	timer := time.NewTimer(least + time.Duration(Random(t).Int64N(int64(most-least))))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-t.Context().Done():
	}
}

// LetPass waits for a time in which something must not happen.
func LetPass(t testing.TB, d time.Duration) { AnyMoment(t, d, d+time.Millisecond) }
