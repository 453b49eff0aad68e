package fit

import (
	"context"
	"slices"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// unsent warns of each column with documents or headers that the layout does not send. Such a layout passes every
// trial, and verify finds nothing missing, so nothing else would tell before retention deletes the rows.
func (r *Report) unsent(ctx context.Context, cfg slot.Config, s *sample) {
	if !s.has(r.Layout) {
		return
	}
	const part = outbox.ColumnHeaders
	sent := append(r.Layout.Required(), r.Layout.Optional()...)
	headers := outbox.Candidates(s.Types(), part)
	vacant := s.Column(r.Layout.Column(part)) == nil // no column supplies the headers yet
	for _, c := range s.Columns {
		forHeaders := slices.Contains(headers, c.Name)
		declined := forHeaders && cfg.Layout.Column(part) == "" // the user has mapped the headers to no column
		if slices.Contains(sent, c.Name) || c.Generated || declined {
			continue
		}
		var holds string
		switch {
		case (forHeaders || s.documents(ctx, c)) && s.filled(ctx, identifier(c.Name)):
			holds = "holds data"
		case forHeaders && vacant && s.rows == 0 && s.err == nil:
			holds = "may get headers"
		default:
			continue
		}
		fix := "if consumers need it, map it with --column, or send short single-line values with --header " + quote.Shell("NAME={"+c.Name+"}")
		if l := with(r.Layout, part, c.Name); forHeaders && vacant && s.try(ctx, l).passed() {
			fix = "if it is for JSON objects that consumers need, add --column " + quote.Shell(part+"="+c.Name)
			if mapped := (proposal{given: cfg.Layout, layout: l}); !r.Fresh {
				fix += ":\n" + r.command(&mapped) + " --change-setup"
			}
		}
		r.Findings.Add(finding.Warn, "unsent", finding.ColumnUnsent, fix, "column %s of %s %s that relay does not send; the body is %s",
			c.Name, s.Name, holds, r.Layout.Column(outbox.ColumnPayload))
	}
}
