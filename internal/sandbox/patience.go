package sandbox

import (
	"context"
	"testing"
	"time"

	"github.com/relay/relay/internal/limits"
)

// Patience is the timeout for a step that a test expects to succeed. No stall of a busy machine lasts so long.
const Patience = time.Minute

// PatientLimits returns the limits for a test that is about none of them.
func PatientLimits() limits.Set {
	return limits.Set{Connect: Patience}
}

// Patient returns the test's context with [PatientLimits], for the commands and consumers that run in its process.
func Patient(t testing.TB) context.Context {
	t.Helper()
	return limits.With(t.Context(), PatientLimits())
}
