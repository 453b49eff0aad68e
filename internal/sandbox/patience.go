package sandbox

import (
	"context"
	"testing"
	"time"

	"github.com/relay/relay/internal/limits"
)

// Patience is the timeout for a step that a test expects to succeed. No stall of a busy machine lasts so long.
const Patience = time.Minute

// PatientLimits returns the limits for a test that is about none of them. It raises only those that no run with
// healthy servers sits out. A test with a silent server or a locked table would wait for them, and so must not use it.
func PatientLimits() limits.Set {
	return limits.Set{
		Connect:     Patience,
		Precedence:  Patience,
		Receipts:    Patience,
		RepairAck:   Patience,
		Glance:      Patience,
		ProgressLog: time.Hour, // it counts from the start of a repair, which has many steps
	}
}

// Patient returns the test's context with [PatientLimits], for the commands and consumers that run in its process.
func Patient(t testing.TB) context.Context {
	t.Helper()
	return limits.With(t.Context(), PatientLimits())
}
