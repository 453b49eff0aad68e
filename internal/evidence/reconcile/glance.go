package reconcile

import (
	"context"
	"slices"
	"time"

	"github.com/relay/relay/internal/evidence/ledger"
)

// This file serves [OldSlice], whose caller decides whether more than the first look is worth its cost.

// LedgerIndex lists the segments of a ledger. The slices of a walk pass it on: see [Evidence.Index].
type LedgerIndex = ledger.Index

// LookFurther reads the whole ledger and the messages that it does not account for, so that no verdict is Unproved.
func (c *Comparison) LookFurther(ctx context.Context) error { return c.read(ctx, false) }

// nearSameIDs returns a test for the span of a segment: whether it may have the created_at of a row that was read only
// because it shares a selected row's id. The test goes by the minutes in which such rows were created. One span around
// all rows would have the whole ledger between an old row and a new one with its id.
func (e *Evidence) nearSameIDs() func(ledger.Span) bool {
	const minute = int64(time.Minute / time.Microsecond)
	var minutes []int64 // ascending
	// Only a glance needs this, because no second look follows it by itself. With unique ids there is no such row.
	if e.Selection.glance && !e.Rows.Unique {
		// The join that follows reports an error of the cursor.
		for rows := e.Rows.Sorted(); rows.Peek() != nil; {
			r := rows.Pop()
			if at, has := slices.BinarySearch(minutes, r.Created/minute); r.OnlySameID && !has {
				minutes = slices.Insert(minutes, at, r.Created/minute)
			}
		}
	}
	return func(s ledger.Span) bool {
		at, _ := slices.BinarySearch(minutes, s.From/minute)
		return !s.Empty() && at < len(minutes) && minutes[at] <= s.To/minute
	}
}
