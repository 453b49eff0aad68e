package extsort

import (
	"cmp"
	"errors"
	"os"
	"slices"
	"testing"
)

// countdown returns a sorter with the numbers below n, in runs of limit records.
func countdown(t *testing.T, n, limit int, strict bool) *Sorter[int] {
	t.Helper()
	s := New(cmp.Compare[int], strict)
	t.Cleanup(s.Close)
	s.limit = limit
	for i := range n {
		s.Add(n - 1 - i)
	}
	return s
}

// A run that the disk has refused is lost, so even a sorter that may go on in memory must fail. It must not recover
// when the disk takes a later run.
func TestLostRunFailsTheSort(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	for _, strict := range []bool{false, true} {
		s := countdown(t, 3, 2, strict)
		disk := s.file
		readOnly, err := os.Open(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		s.file = readOnly
		s.Add(3)
		s.file = disk
		readOnly.Close()
		s.Add(4)
		s.Add(5)
		if got, err := collect(s); !errors.Is(err, ErrNoSpace) || len(got) > 0 {
			t.Errorf("strict %t: %v, %v", strict, got, err)
		}
	}
}

// The file loses its last record, which a merge reads either at once or only after many others. The merge must not
// pass for complete, nor return a record that nobody has added.
func TestUnreadableRecordFailsTheMerge(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	perRead := readBytes / sizeOf[int]()
	for _, limit := range []int{perRead, perRead + 1} {
		s := countdown(t, 2*limit, limit, true)
		if err := s.file.Truncate(int64((2*limit - 1) * sizeOf[int]())); err != nil {
			t.Fatal(err)
		}
		got, err := collect(s)
		if err == nil {
			t.Errorf("runs of %d: %d of %d records, and no error", limit, len(got), 2*limit)
		}
		for i, record := range got {
			if record != i {
				t.Fatalf("runs of %d: record %d is %d", limit, i, record)
			}
		}
	}
}

// Runs end just before, at and just behind the end of a read, and the buffer has no record, or one.
func TestRecordBehindEachLimitIsMerged(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	perRead := readBytes / sizeOf[int]()
	for _, limit := range []int{1, perRead - 1, perRead, perRead + 1} {
		for _, n := range []int{limit - 1, limit, limit + 1, 3 * limit, 3*limit + 1} {
			want := make([]int, n)
			for i := range want {
				want[i] = i
			}
			if got, err := collect(countdown(t, n, limit, true)); err != nil || !slices.Equal(got, want) {
				t.Errorf("runs of %d: %d of %d records, %v", limit, len(got), n, err)
			}
		}
	}
}

func TestBatchesEndAtTheFirstError(t *testing.T) {
	refused := errors.New("refused")
	visits := 0
	err := countdown(t, 5, 10, true).Batches(2, func([]int) error {
		visits++
		return refused
	})
	if !errors.Is(err, refused) || visits != 1 {
		t.Errorf("%d visits, %v", visits, err)
	}
}
