package sandbox

import (
	"hash/fnv"
	"math/rand/v2"
	"sync"
	"testing"
)

// generators has the *rand.Rand of each running test that has asked for one.
var generators sync.Map

// Random returns the test's generator, which is seeded with the test's name: each run draws the same numbers. It is
// safe for concurrent use.
func Random(t testing.TB) *rand.Rand {
	t.Helper()
	seed := fnv.New64a()
	_, _ = seed.Write([]byte(t.Name()))                                 // a hash never fails
	fresh := rand.New(&lockedSource{pcg: rand.NewPCG(seed.Sum64(), 0)}) //nolint:gosec // repeatable on purpose
	stored, known := generators.LoadOrStore(t, fresh)
	if !known {
		t.Cleanup(func() { generators.Delete(t) })
	}
	generator, _ := stored.(*rand.Rand)
	return generator
}

type lockedSource struct {
	mu  sync.Mutex
	pcg *rand.PCG
}

func (s *lockedSource) Uint64() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pcg.Uint64()
}
