package reconcile

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/human"
	"github.com/relay/relay/internal/state"
)

// Summary is the result of the last complete comparison, as status, doctor, the page and the metrics show it. Its keys are
// stable.
type Summary struct {
	ComparedAt time.Time  `json:"compared_at"` // when the comparison began
	VerifiedAt *time.Time `json:"verified_at"` // up to then no event was missing, unknown or pending, apart from parked ones
	Missing    uint64     `json:"missing"`     // events that the stream should have, including those with a reused id
	Unknown    uint64     `json:"unknown"`     // events without evidence of whether they were stored
}

// Summary returns the summary of a comparison that began at a time.
func (t *Tally) Summary(at time.Time) Summary {
	s := Summary{ComparedAt: at.UTC(), Missing: t.Counts[Missing] + t.Counts[Removed] + t.Counts[Reused], Unknown: t.Counts[Unknown]}
	if s.Missing+s.Unknown+t.Counts[Pending] == 0 {
		s.VerifiedAt = new(s.ComparedAt)
	}
	return s
}

// Latest combines two summaries, either of which may be nil.
func Latest(a, b *Summary) *Summary {
	if a == nil || b != nil && !b.ComparedAt.Before(a.ComparedAt) {
		a, b = b, a
	}
	if b == nil || a.VerifiedAt != nil {
		return a
	}
	latest := *a
	latest.VerifiedAt = b.VerifiedAt
	return &latest
}

// Findings returns what is wrong. s may be nil.
func (s *Summary) Findings() (l finding.List) {
	if s != nil && s.Missing > 0 {
		l.Add(finding.Fail, "audit", finding.EventsMissing, "relay repair",
			"%s in the outbox and not in the stream", human.Plural(int(s.Missing), "event is", "events are"))
	}
	if s != nil && s.Unknown > 0 {
		l.Add(finding.Warn, "audit", finding.EventsUnknown, "relay verify",
			"there is no evidence that %s stored; retention keeps such rows", human.Plural(int(s.Unknown), "event was", "events were"))
	}
	return l
}

func summarySection() state.Section[*Summary] {
	return state.Section[*Summary]{Name: "audit", Version: 1}
}

// LoadSummary returns the stored summary, nil if there is none to trust.
func LoadSummary(ctx context.Context, conn *pgx.Conn, slot string) (*Summary, error) {
	r, err := summarySection().Load(ctx, conn, slot)
	if r.Restored || errors.Is(err, state.ErrUnavailable) {
		return nil, nil
	}
	return r.Value, err
}

// Save stores the summary where state is available, unless a later one is there.
func (s *Summary) Save(ctx context.Context, conn *pgx.Conn, slot string) error {
	return optional(summarySection().Update(ctx, conn, slot, func(r *state.Record[*Summary]) error {
		r.Value = Latest(r.Value, s)
		return nil
	}))
}

// optional drops the error of a state that is not available.
func optional(err error) error {
	if errors.Is(err, state.ErrUnavailable) {
		return nil
	}
	return err
}
