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
	lacksHeaders := s.Column(r.Layout.Column(part)) == nil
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
		case forHeaders && lacksHeaders && s.knownEmpty():
			holds = "may get headers"
		default:
			continue
		}
		fix := "if consumers need it, map it with --column, or send short single-line values with --header " + quote.Shell("NAME={"+c.Name+"}")
		if asHeaders := with(r.Layout, part, c.Name); forHeaders && lacksHeaders && s.try(ctx, asHeaders).passed() {
			fix = r.headersFix(c.Name, &proposal{given: cfg.Layout, layout: asHeaders})
		}
		r.Findings.Add(finding.Warn, "unsent", finding.ColumnUnsent, fix, "column %s of %s %s that relay does not send; the body is %s",
			c.Name, s.Name, holds, r.Layout.Column(outbox.ColumnPayload))
	}
}

// unsentKinds warns of each column that could name the kind of event, and that the layout does not send. Two events
// that differ only in that column would have the same message. The column's name is the only evidence, so a set-up
// that exists gets no warning.
func (r *Report) unsentKinds(ctx context.Context, s *sample) {
	if !r.Fresh || !s.has(r.Layout) {
		return
	}
	// The topic is sent only if the subject or a header has it, and then it is required.
	sent := r.Layout.Required()
	for _, part := range outbox.OptionalColumns() {
		sent = append(sent, r.Layout.Column(part))
	}
	for _, name := range outbox.Candidates(s.Types(), outbox.ColumnTopic) {
		column := s.Column(name)
		if slices.Contains(sent, name) || column.Generated {
			continue
		}
		unused := s.rows > 0 && !s.filled(ctx, identifier(name))
		if unused || s.documents(ctx, *column) { // unsent warns of documents
			continue
		}
		fix := "if consumers need it, add --header " + quote.Shell("NAME={"+name+"}")
		r.Findings.Add(finding.Warn, "unsent", finding.ColumnUnsent, fix,
			"column %s of %s may name the kind of event, and relay does not send it", name, s.Name)
	}
}

// headersFix advises to map a column as the headers. For a set-up that exists, it adds the command for the proposal,
// which has that mapping.
func (r *Report) headersFix(column string, mapped *proposal) string {
	fix := "if it is for JSON objects that consumers need, add --column " + quote.Shell(outbox.ColumnHeaders+"="+column)
	if r.Fresh {
		return fix
	}
	return fix + ":\n" + r.command(mapped) + " --change-setup"
}
