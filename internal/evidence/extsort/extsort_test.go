package extsort

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func collect(s *Sorter[int]) (all []int, err error) {
	err = s.Batches(7, func(batch []int) error {
		all = append(all, batch...)
		return nil
	})
	return all, err
}

func TestSortsAsInMemory(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	for seed := range uint64(40) {
		random := rand.New(rand.NewPCG(seed, 0))
		s := New(cmp.Compare[int], true)
		s.limit = 1 + random.IntN(5000)
		var want []int
		for _, n := range []int{0, s.limit, random.IntN(5 * s.limit)} {
			for range n {
				want = append(want, random.IntN(1000))
				s.Add(want[len(want)-1])
			}
			slices.Sort(want)
			if got, err := collect(s); err != nil || !slices.Equal(got, want) || s.Len() != len(want) {
				t.Fatalf("seed %d: %d of %d records, %v", seed, len(got), len(want), err)
			}
		}
		if files, _ := os.ReadDir(dir); len(files) > 0 {
			t.Errorf("a crash would leave %v", files)
		}
		s.Close()
	}
}

func TestMergeBuffersShareABudget(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	const runs = 4 * mergeBytes / readBytes
	s := New(cmp.Compare[int], true)
	defer s.Close()
	s.limit = 2
	for n := range runs * s.limit {
		s.Add(-n)
	}
	buffered := 0
	for _, r := range s.Sorted().heap {
		buffered += len(r.buffer) * sizeOf[int]()
	}
	if got, err := collect(s); err != nil || len(got) != s.Len() || !slices.IsSorted(got) || buffered > mergeBytes {
		t.Errorf("%d of %d records through %d bytes, %v", len(got), s.Len(), buffered, err)
	}
}

func TestWithoutTemporaryDirectory(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "absent"))
	for _, strict := range []bool{false, true} {
		s := New(cmp.Compare[int], strict)
		s.limit = 2
		for _, n := range []int{3, 1, 4, 2} {
			s.Add(n)
		}
		got, err := collect(s)
		if errors.Is(err, ErrNoSpace) != strict || !strict && !slices.Equal(got, []int{1, 2, 3, 4}) {
			t.Errorf("strict %t: %v, %v", strict, got, err)
		}
	}
}

func TestBufferIsSortedOnceAndGrowsInFewSteps(t *testing.T) {
	comparisons := 0
	s := New(func(a, b int) int {
		comparisons++
		return cmp.Compare(a, b)
	}, true)
	defer s.Close()
	sizes := map[int]bool{}
	for i := range s.limit - 1 {
		s.Add(-i)
		sizes[cap(s.buffer)] = true
	}
	if len(sizes) > 6 || cap(s.buffer) > s.limit {
		t.Errorf("the buffer for %d records had the sizes %v", s.limit, sizes)
	}
	s.Sorted()
	comparisons = 0
	s.Sorted()
	if comparisons > 0 {
		t.Errorf("a second cursor has made %d comparisons", comparisons)
	}
}
