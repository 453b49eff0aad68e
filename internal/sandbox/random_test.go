package sandbox_test

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// namesake is another run of a test.
type namesake struct{ testing.TB }

func TestRandomRepeatsItselfOnlyInAnotherRun(t *testing.T) {
	t.Parallel()
	first := sandbox.Random(t).Uint64()
	if second := sandbox.Random(t).Uint64(); second == first {
		t.Error("the generator has begun anew within a test")
	}
	if again := sandbox.Random(namesake{t}).Uint64(); again != first {
		t.Errorf("another run draws %d, and the first %d", again, first)
	}
}
