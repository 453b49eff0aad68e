package fit

import (
	"context"
	"slices"
	"strings"

	"github.com/relay/relay/outbox"
)

// matchingLayout returns j.layout with the job's id, subject and body, as far as the table's columns yield them.
func (j *job) matchingLayout(ctx context.Context) outbox.Layout {
	l := j.layout
	newest := j.pairs[0]
	// JetStream drops an event whose id repeats, and PostgreSQL does not publish a generated column.
	if slices.Contains(j.unique, newest.column) && !j.Column(newest.column).Generated {
		l = with(l, outbox.ColumnID, newest.column)
	}
	if newest.otherSubject() {
		l = j.withSubject(ctx, l)
	}
	if p := j.otherBody(); p != nil {
		l = j.withBody(ctx, l, p)
	}
	return l
}

// withSubject returns the layout with a template that yields the subjects of all the newest pairs, if there is one.
func (j *job) withSubject(ctx context.Context, l outbox.Layout) outbox.Layout {
	pairs := j.pairs[:min(len(j.pairs), enoughPairs)]
	for _, p := range pairs {
		if p.template.String() == "" || j.ignoresTopics(p) {
			continue
		}
		tried := l
		tried.Subject = p.template
		fails := func(other *pair) bool {
			ev, err := j.eventOf(ctx, other, tried)
			return err != nil || ev == nil || ev.Subject != other.Subject || ev.Check(outbox.Limits{}) != nil
		}
		if !slices.ContainsFunc(pairs, fails) {
			return tried
		}
	}
	return l
}

// ignoresTopics reports whether the pair's template would give rows of different topics one subject. A job may translate
// each topic in its code, and its last messages can then have one subject by chance.
func (j *job) ignoresTopics(p *pair) bool {
	topic := j.layout.Column(outbox.ColumnTopic)
	if j.Column(topic) == nil || p.rowHasSubject() {
		return false
	}
	columns := p.template.Columns()
	return !slices.Contains(columns, topic) && !slices.Contains(columns, outbox.ColumnTopic)
}

// withBody returns the layout with the column that holds the pair's body, if there is one.
func (j *job) withBody(ctx context.Context, l outbox.Layout, p *pair) outbox.Layout {
	for _, c := range j.Columns {
		holdsBodies := c.Is("json", "jsonb", "bytea") || c.HoldsText()
		if !holdsBodies || c.Generated {
			continue
		}
		tried := with(l, outbox.ColumnPayload, c.Name)
		ev, err := j.eventOf(ctx, p, tried)
		if err == nil && ev != nil && len(ev.Payload) > 0 && sameBody(ctx, j.conn, p.Body, ev.Payload) {
			return tried
		}
	}
	return l
}

// templateOf returns the message's subject with a placeholder for each run of tokens that is a value of the row. The
// longest value wins.
func (j *job) templateOf(ctx context.Context, p *pair) (outbox.Template, error) {
	columns := j.subjectColumns(p)
	values, err := j.valuesOf(ctx, p, columns)
	if err != nil {
		return outbox.Template{}, err
	}
	var parts []string
	for rest := p.Subject + "."; rest != ""; {
		i := longestPrefix(rest, values)
		if i < 0 {
			token, after, _ := strings.Cut(rest, ".")
			parts = append(parts, token)
			rest = after
			continue
		}
		rest = strings.TrimPrefix(rest, values[i]+".")
		name := columns[i]
		if name == j.layout.Column(outbox.ColumnTopic) && rest != "" { // only {topic} may have dots before the end
			name = outbox.ColumnTopic
		}
		parts = append(parts, "{"+name+"}")
	}
	return outbox.ParseTemplate(strings.Join(parts, "."))
}

// subjectColumns returns the columns that a subject may be made of, the likeliest first. The column with the message's
// id is left out, because finding that id in the subject says nothing more about the row.
func (j *job) subjectColumns(p *pair) []string {
	names := []string{j.layout.Column(outbox.ColumnTopic), j.layout.Column(outbox.ColumnAggregateID)}
	for _, c := range j.Columns {
		names = append(names, c.Name)
	}
	return slices.DeleteFunc(names, func(name string) bool {
		c := j.Column(name)
		return c == nil || c.Generated || name == p.column || name == j.layout.Column(outbox.ColumnPayload)
	})
}

// longestPrefix returns the index of the longest value that, with a dot, begins the text, or -1.
func longestPrefix(text string, values []string) int {
	best := -1
	longest := 0
	for i, value := range values {
		if len(value) > longest && strings.HasPrefix(text, value+".") {
			best = i
			longest = len(value)
		}
	}
	return best
}
