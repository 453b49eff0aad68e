package fit

import (
	"cmp"
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

const aboutSubjects = "row_subjects"

// CheckSubjects warns of sampled rows whose subjects the stream does not take. It is for a template that begins with a
// column: any other can be compared with the stream without reading a row. It uses the connection of [Examine].
func (r *Report) CheckSubjects(ctx context.Context, of stream.State) (l finding.List) {
	if _, err := stream.Pattern(cmp.Or(r.Layout.Subject.String(), outbox.DefaultTemplate)); err == nil {
		return nil
	}
	for _, s := range r.samples {
		if s.rows > 0 && s.has(r.Layout) {
			l = append(l, s.checkSubjects(ctx, r.Layout, of)...)
		}
	}
	return l
}

func (s *sample) checkSubjects(ctx context.Context, layout outbox.Layout, of stream.State) (l finding.List) {
	var outside trial
	s.ask(ctx, func(tx pgx.Tx) error {
		return decodeEvents(ctx, tx, s.Table, layout, s.query, func(ev *outbox.Event) {
			switch {
			case ev.Check(outbox.Limits{}) != nil: // Examine has reported it
			case stream.Covered(of.Subjects, ev.Subject):
				outside.countRow(nil)
			default:
				outside.countRow(ev.Poison("the stream does not take its subject"))
			}
		})
	})
	switch {
	case s.err != nil:
		l.Unknown(aboutSubjects, "the subjects of %s were not checked: %s", s.Name, s.err)
	case outside.failed > 0:
		l.Add(finding.Warn, aboutSubjects, finding.StreamSubjectsPartial,
			"correct such rows and their writer, or add their subjects to those of stream "+of.Name,
			"%d of %d sampled rows of %s have a subject outside stream %s (%s), and a new one like them halts the relay: id %.80q, subject %.120q",
			outside.failed, s.rows, s.Name, of.Name, strings.Join(of.Subjects, ", "), outside.first.ID, outside.first.Subject)
	case outside.rows > 0:
		l.OK(aboutSubjects, "stream %s takes the subjects of %s of %s", of.Name, human.Plural(outside.rows, "row", "rows"), s.Name)
	}
	return l
}
