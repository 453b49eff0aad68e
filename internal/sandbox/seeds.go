package sandbox

import (
	"math/rand/v2"
	"testing"
)

// FreshSeeds reports whether tests draw seeds that nobody has run before. Only a full run does, so that elsewhere an
// old and rare bug does not fail an unrelated change.
func FreshSeeds() bool { return thisRun() == fullRun }

// Rand returns the generator of a test, which belongs to one goroutine. Its seed is fixed, unless [FreshSeeds].
func Rand(t testing.TB) *rand.Rand {
	t.Helper()
	seed := uint64(1)
	if FreshSeeds() {
		seed = rand.Uint64() //nolint:gosec // any will do
		t.Logf("seed %d", seed)
	}
	return rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // for tests
}
