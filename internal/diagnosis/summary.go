package diagnosis

import (
	"cmp"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
)

// Summary is what the comparisons have found, as status, doctor, the page and the metrics show it. Its keys are stable.
type Summary struct {
	ComparedAt time.Time  `json:"compared_at"` // when the last comparison began
	VerifiedAt *time.Time `json:"verified_at"` // up to then no event was missing, unknown or pending, apart from parked ones
	Missing    uint64     `json:"missing"`     // events that the stream should have, including those with a reused id
	Unknown    uint64     `json:"unknown"`     // events without evidence of whether they were stored

	Partial bool      `json:"partial,omitempty"` // only some rows were compared since swept_at, so the counts are lower bounds
	SweptAt time.Time `json:"swept_at,omitzero"` // when the last comparison of all rows began, if partial
	Stale   bool      `json:"stale,omitempty"`   // the leader's audit is overdue

	SweepsFail bool `json:"sweeps_fail,omitempty"` // it is stale only because its sweeps keep failing; new rows are still compared

	Restarts string `json:"restarts,omitempty"` // why the sweep keeps restarting, with the session that wanted the lock on the outbox
}

// RestartsFix is the advice for work that keeps giving way to other sessions.
const RestartsFix = "pause the job that keeps locking the outbox, or give it a lock_timeout of 2 s, until this work has ended"

// Faulty reports whether events are missing or unknown. s may be nil.
func (s *Summary) Faulty() bool { return s != nil && s.Missing+s.Unknown > 0 }

// Swept returns when all rows were last compared, zero if never. s may be nil.
func (s *Summary) Swept() time.Time {
	switch {
	case s == nil:
		return time.Time{}
	case s.Partial:
		return s.SweptAt
	}
	return s.ComparedAt
}

// Latest combines two summaries of the audit, either of which may be nil, into a copy of the newer one.
//
// A later sweep (a comparison of all rows) replaces the older counts. After the same sweep, a comparison of only some
// rows (Partial) can raise the counts but not lower them, and a reason for restarts in either summary is kept.
func Latest(a, b *Summary) *Summary {
	if a == nil || b == nil {
		return cmp.Or(a, b)
	}
	older, newer := byAge(a, b)
	latest := *newer
	sameSweep := newer.Swept().Equal(older.Swept()) // no sweep has ended in between
	if sameSweep && newer.Partial {
		latest.Missing = max(newer.Missing, older.Missing)
		latest.Unknown = max(newer.Unknown, older.Unknown)
	}
	if sameSweep {
		latest.Restarts = cmp.Or(newer.Restarts, older.Restarts)
	}
	// While events are missing or unknown, the time up to which all was well does not advance.
	if latest.VerifiedAt == nil || latest.Faulty() {
		latest.VerifiedAt = cmp.Or(older.VerifiedAt, newer.VerifiedAt)
	}
	return &latest
}

// byAge orders two summaries. The newer is the one with the later sweep (a comparison of all rows), or, after the same
// sweep, with the later comparison. In a tie it is b.
func byAge(a, b *Summary) (older, newer *Summary) {
	if cmp.Or(a.Swept().Compare(b.Swept()), a.ComparedAt.Compare(b.ComparedAt)) > 0 {
		return b, a
	}
	return a, b
}

// LatestWithStored combines the summary that relay_state has with another one, as [Latest] does, except for Restarts
// (why the sweep keeps restarting). That field is set and cleared in the stored summary, and the other may have an
// outdated copy. So the stored value counts, even if it is empty, unless the other summary has a later sweep.
func LatestWithStored(stored, other *Summary) *Summary {
	if stored == nil || other == nil {
		return cmp.Or(stored, other)
	}
	latest := Latest(stored, other)
	if latest.Swept().Equal(stored.Swept()) {
		latest.Restarts = stored.Restarts
	}
	return latest
}

// Findings returns the faults that the summary shows: missing events, events without evidence, and an audit that is
// overdue or whose sweep does not end. SweepsFail means that only failing sweeps make it Stale. s may be nil.
func (s *Summary) Findings() (l finding.List) {
	if s == nil {
		return nil
	}
	if s.Missing > 0 {
		l.Add(finding.Fail, "audit", finding.EventsMissing, "relay repair",
			"%s in the outbox and not in the stream", human.Plural(int(s.Missing), "event is", "events are"))
	}
	if s.Unknown > 0 {
		l.Add(finding.Warn, "audit", finding.EventsUnknown, "relay verify",
			"there is no evidence that %s stored; retention keeps such rows", human.Plural(int(s.Unknown), "event was", "events were"))
	}
	if s.Stale && !s.SweepsFail {
		l.Add(finding.Warn, "audit", finding.AuditStale, "relay verify",
			"the audit has had no result since %s, so it would not report a missing event", s.ComparedAt.Format(time.RFC3339))
	}
	switch {
	case s.Restarts != "":
		l.Add(finding.Warn, "audit", finding.AuditStale, RestartsFix,
			"the audit's sweep keeps restarting, so it would not report a missing event among the older rows: %s",
			human.OneLine(s.Restarts))
	case s.Stale && s.SweepsFail:
		l.Add(finding.Warn, "audit", finding.AuditStale, "relay verify",
			"the audit's sweeps keep failing, so it would not report a missing event among the older rows")
	}
	return l
}
