package extsort

import (
	"fmt"
	"slices"
)

// Cursor merges the sorted runs of a Sorter.
type Cursor[T any] struct {
	sorter *Sorter[T]
	heap   []*run[T] // by the first record of each
	err    error
}

type run[T any] struct {
	records   []T // read and not yet consumed
	buffer    []T
	next, end int // the unread part, as record numbers in the file
}

// Sorted returns a cursor at the smallest record, which merges the buffer with the runs in the file. It may be called
// repeatedly.
func (s *Sorter[T]) Sorted() *Cursor[T] {
	c := &Cursor[T]{sorter: s, err: s.err}
	if !s.sorted {
		slices.SortFunc(s.buffer, s.compare)
		s.sorted = true
	}
	if len(s.buffer) > 0 {
		c.heap = append(c.heap, &run[T]{records: s.buffer})
	}
	// share is the number of records that are read from each run at a time.
	share := max(1, min(readBytes, mergeBytes/max(s.runs, 1))/sizeOf[T]())
	for i := 0; i < s.runs && c.err == nil; i++ {
		r := &run[T]{buffer: make([]T, share), next: i * s.limit, end: (i + 1) * s.limit}
		c.refill(r)
		c.heap = append(c.heap, r)
	}
	slices.SortFunc(c.heap, c.compare) // a sorted slice is a heap
	return c
}

// Peek returns the current record, valid until the next Pop. It returns nil at the end and after a failure: see Err.
func (c *Cursor[T]) Peek() *T {
	if len(c.heap) == 0 || c.err != nil {
		return nil
	}
	return &c.heap[0].records[0]
}

// Pop returns the current record, which must exist, and advances.
func (c *Cursor[T]) Pop() T {
	r := c.heap[0] // the run with the smallest record
	record := r.records[0]
	switch r.records = r.records[1:]; {
	case len(r.records) > 0:
	case r.next < r.end: // the file has more of this run
		c.refill(r)
	default: // the run has ended, and leaves the heap
		last := len(c.heap) - 1
		c.heap[0], c.heap = c.heap[last], c.heap[:last]
	}
	c.siftDown()
	return record
}

// Fill overwrites batch with the next records, up to its capacity.
func (c *Cursor[T]) Fill(batch []T) []T {
	for batch = batch[:0]; len(batch) < cap(batch) && c.Peek() != nil; {
		batch = append(batch, c.Pop())
	}
	return batch
}

// Err returns the failure that ended the cursor early.
func (c *Cursor[T]) Err() error { return c.err }

func (c *Cursor[T]) refill(r *run[T]) {
	r.records = r.buffer[:min(len(r.buffer), r.end-r.next)]
	if _, err := c.sorter.file.ReadAt(bytesOf(r.records), int64(r.next)*int64(sizeOf[T]())); err != nil {
		c.err = fmt.Errorf("read a temporary file: %w", err)
	}
	r.next += len(r.records)
}

func (c *Cursor[T]) compare(a, b *run[T]) int { return c.sorter.compare(a.records[0], b.records[0]) }

// siftDown restores the order of the min-heap after its root has changed, so that the root is again the run with the
// smallest first record.
func (c *Cursor[T]) siftDown() {
	h := c.heap
	for i, child := 0, 1; child < len(h); i, child = child, 2*child+1 {
		if child+1 < len(h) && c.compare(h[child+1], h[child]) < 0 {
			child++
		}
		if c.compare(h[i], h[child]) <= 0 {
			return
		}
		h[i], h[child] = h[child], h[i]
	}
}
