package audit

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/relay/relay/internal/evidence/ledger"
)

// leastOffset is less than the distance of any other time zone from UTC.
const leastOffset = 10 * time.Minute

// mayBeLocalTime reports whether a large table has a created_at without a time zone that may be a local time. A pass
// over the new rows takes it for UTC, and would then search the wrong hours. The last receipt rules that out if its
// commit time is close to the created_at of its chunk's rows.
func (f *facts) mayBeLocalTime(ctx context.Context, l ledger.Ledger) (bool, error) {
	if !slices.ContainsFunc(f.tables, func(t table) bool { return t.Zoneless && !t.small() }) {
		return false, nil
	}
	// A receipt does not tell its table, so it proves nothing if it can be of another kind of table.
	if !f.hasLedger || slices.ContainsFunc(f.tables, func(t table) bool { return !t.Zoneless }) {
		return true, nil
	}
	history := f.header.History(ledger.IDOf(f.stream.Observed.Created))
	receipts := ledger.Receipts{Ledger: l, Index: f.view.Index, History: history}
	last, err := receipts.Last(ctx, ledger.Range{First: 1, Last: math.MaxInt64})
	committed := ledger.Span{From: last.Committed, To: last.Committed}
	isUTC := last.Created.Overlaps(committed, leastOffset.Microseconds())
	return !isUTC, err
}
