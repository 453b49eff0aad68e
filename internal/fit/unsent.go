package fit

import (
	"context"
	"slices"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/quote"
	"github.com/relay/relay/outbox"
)

// unsent names the documents and headers that a proposed layout leaves out. Such a layout passes every trial, and verify
// finds nothing missing, so nothing else would tell before retention deletes the rows.
func (r *Report) unsent(ctx context.Context, s *sample, given outbox.Layout) {
	sent := append(r.Layout.Required(), r.Layout.Optional()...)
	headers := outbox.Candidates(s.Types(), outbox.ColumnHeaders)
	for _, c := range s.Columns {
		forHeaders := slices.Contains(headers, c.Name)
		if slices.Contains(sent, c.Name) || forHeaders && given.Column(outbox.ColumnHeaders) == "" {
			continue
		}
		if (forHeaders || s.documents(ctx, c)) && s.filled(ctx, identifier(c.Name)) {
			r.Findings.Add(finding.Warn, "unsent", finding.ColumnUnsent,
				"if consumers need it, map it with --column, or send short single-line values with --header "+quote.Shell("NAME={"+c.Name+"}"),
				"column %s of %s holds data that the proposed flags do not send; the body is %s",
				c.Name, s.Name, r.Layout.Column(outbox.ColumnPayload))
		}
	}
}
