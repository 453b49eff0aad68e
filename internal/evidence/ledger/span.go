package ledger

// Span is the times from From to To, in Unix microseconds. The zero value is empty.
type Span struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

// Empty reports whether the span has no time.
func (s Span) Empty() bool { return s == Span{} }

// With returns the smallest span that also has a time, unless that is 0.
func (s Span) With(at int64) Span {
	switch {
	case at == 0:
		return s
	case s.Empty():
		return Span{at, at}
	}
	return Span{min(s.From, at), max(s.To, at)}
}

// Union returns the smallest span that has both.
func (s Span) Union(other Span) Span { return s.With(other.From).With(other.To) }

// Between returns the times that separate two spans. It is empty if they touch, or if one of them is empty.
func (s Span) Between(other Span) Span {
	if s.Empty() || other.Empty() || s.Overlaps(other, 1) {
		return Span{}
	}
	return Span{min(s.To, other.To) + 1, max(s.From, other.From) - 1}
}

// Has reports whether the span has a time.
func (s Span) Has(at int64) bool { return at != 0 && s.From <= at && at <= s.To }

// Overlaps reports whether the spans come within a distance of each other.
func (s Span) Overlaps(other Span, distance int64) bool {
	if s.Empty() || other.Empty() {
		return false
	}
	return s.From-distance <= other.To && other.From <= s.To+distance
}
