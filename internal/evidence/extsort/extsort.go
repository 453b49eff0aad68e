// Package extsort sorts more records than fit in memory, through an unlinked temporary file.
package extsort

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"unsafe"
)

const (
	runBytes   = 4 << 20  // sorted in memory at a time
	readBytes  = 16 << 10 // the most that a merge buffers for one run
	mergeBytes = 8 << 20  // and for all runs together
)

// ErrNoSpace means that records could not be written to the temporary directory.
var ErrNoSpace = errors.New("cannot sort in the temporary directory (set TMPDIR)")

// Sorter collects records. T must not contain pointers, since records are spilled as they lie in memory. A Sorter
// belongs to one goroutine, and must be closed.
type Sorter[T any] struct {
	compare func(a, b T) int
	limit   int // records in a run
	strict  bool

	buffer []T
	sorted bool // no record was added since a cursor sorted the buffer
	file   *os.File
	runs   int
	err    error
}

// New returns an empty sorter. If no temporary file can be created, as on a read-only file system, a strict sorter
// fails and any other keeps its records in memory.
func New[T any](compare func(a, b T) int, strict bool) *Sorter[T] {
	return &Sorter[T]{compare: compare, limit: runBytes / sizeOf[T](), strict: strict}
}

// Add adds a record and invalidates all cursors. A buffer that becomes full is written to the temporary file. The next
// cursor reports a failure.
func (s *Sorter[T]) Add(record T) {
	if s.err != nil {
		return
	}
	if len(s.buffer) == cap(s.buffer) && len(s.buffer) < s.limit {
		s.grow()
	}
	s.buffer = append(s.buffer, record)
	s.sorted = false
	if len(s.buffer) == s.limit {
		// If no file could be created, a sorter that is not strict goes on in memory. Its buffer then grows past the
		// limit, so it does not try again.
		if err := s.spill(); err != nil && (s.strict || s.file != nil) {
			s.err = fmt.Errorf("%w: %w", ErrNoSpace, err)
		}
	}
}

// grow enlarges the buffer, at most to the size of a run. append would add only a quarter to a large buffer, and so
// copy each record about five times.
func (s *Sorter[T]) grow() {
	const least, factor = 16, 8
	size := min(max(factor*len(s.buffer), least), s.limit)
	s.buffer = append(make([]T, 0, size), s.buffer...)
}

// spill sorts the buffer, appends it to the temporary file as one run, and empties it. The first call creates the file.
func (s *Sorter[T]) spill() (err error) {
	if s.file == nil {
		if s.file, err = os.CreateTemp("", "relay-sort-"); err != nil {
			return err
		}
		_ = os.Remove(s.file.Name()) // so that a killed process leaves nothing; where that fails, Close removes it
	}
	slices.SortFunc(s.buffer, s.compare)
	_, err = s.file.Write(bytesOf(s.buffer))
	s.buffer = s.buffer[:0]
	s.runs++
	return err
}

// Len returns the number of records.
func (s *Sorter[T]) Len() int { return s.runs*s.limit + len(s.buffer) }

// Close frees the memory and the file.
func (s *Sorter[T]) Close() {
	if s.file != nil {
		_ = s.file.Close() // its content is no longer needed
		_ = os.Remove(s.file.Name())
	}
	s.buffer = nil
	s.file = nil
	s.runs = 0
}

// Batches passes all records to visit in order, at most size at a time. The slice is reused.
func (s *Sorter[T]) Batches(size int, visit func([]T) error) error {
	c := s.Sorted()
	for batch := make([]T, 0, min(size, s.Len())); c.Peek() != nil; {
		if err := visit(c.Fill(batch)); err != nil {
			return err
		}
	}
	return c.Err()
}

func sizeOf[T any]() int { return int(unsafe.Sizeof(*new(T))) }

func bytesOf[T any](records []T) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(records))), len(records)*sizeOf[T]())
}
