package monitor

import (
	"fmt"
	"html/template"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// pageFuncs returns the functions that page/page.html calls.
func pageFuncs(f Facts) template.FuncMap {
	return template.FuncMap{
		"size": func(n *int64) string {
			if n == nil {
				return human.Unknown
			}
			return human.Size(*n)
		},
		"bytes": func(n uint64) string { return human.Size(int64(min(n, 1<<62))) },
		"limit": human.Size, "walHeldByTransaction": WALHeldByTransaction,
		"count": human.Count,
		"span":  human.Span,
		"left":  func(until *time.Time, now time.Time) string { return human.Span(until.Sub(now)) },
		"text":  func(s *string) string { return human.ValueOr(s, "") },
		"lines": func(fix string) []string {
			if f.Complete != nil {
				fix = f.Complete(fix)
			}
			return human.Lines(fix)
		},
		"worst": worst, "troubled": troubled,
		"reason": func(err error) string { return human.OneLine(err.Error()) }, "fix": finding.Fix,
		"took": took, "headers": headers, "body": body,
		"typed": human.Typed,
		"rfc":   func(t time.Time) string { return t.UTC().Format(time.RFC3339) },
		"clock": func(t time.Time) string { return human.Clock(t, time.Now()) },
		"lsn": func(s pump.Status) string {
			if !s.Leading() || s.Confirmed == 0 {
				return human.Unknown
			}
			return s.Confirmed.String()
		},
		"walStatus": func(s *slot.Slot) string {
			if s == nil || s.WALStatus == "" {
				return "not known"
			}
			return s.WALStatus
		},
	}
}

// worst returns the first consumers, which have waited longest, as many as the page has room for.
func worst(v *stream.View) []stream.Consumer { return v.Consumers[:min(len(v.Consumers), 20)] }

// troubled reports whether the page highlights a consumer's row.
func troubled(c stream.Consumer) bool {
	return c.Unavailable || c.Still() >= stream.StuckAfter || diagnosis.Wait(c) >= diagnosis.LateAfter
}

// took returns the time from the commit of an event until it was stored, "" if nobody knows it.
func took(m stream.Message) string {
	if m.CommittedAt.IsZero() {
		return ""
	}
	return human.ShortSpan(m.StoredAt.Sub(m.CommittedAt).Seconds())
}

// headers returns the headers of a message, one a line.
func headers(m stream.Message) string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(m.Header)) {
		fmt.Fprintf(&b, "%s: %s\n", name, strings.Join(m.Header[name], ", "))
	}
	return b.String()
}

// bodyBytes is the most of a body that the page shows.
const bodyBytes = 1 << 10

// body returns the begin of a payload, if it is text.
func body(m stream.Message) string {
	if !utf8.Valid(m.Payload) {
		return "not text"
	}
	if len(m.Payload) > bodyBytes {
		return strings.ToValidUTF8(string(m.Payload[:bodyBytes]), "") + " …"
	}
	return string(m.Payload)
}
