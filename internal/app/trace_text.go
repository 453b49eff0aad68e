package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/stream"
)

// lines returns the answer of a trace for people, for the terminal and for the page: the verdict, then table, stream
// and consumers, then why the event is pending. The lines are findings only in form: About is a line's label, or in the
// first line the event's id, and OK marks a plain statement, even "no row".
func (t *traced) lines(c common) (l finding.List) {
	level, name := t.headline()
	l.Add(level, human.Printable(t.ID), "", "", "%s", name)
	if t.AggregateID != nil {
		l.OK("aggregate", "%s", human.Printable(*t.AggregateID))
	}
	t.addTableLine(&l, c)
	t.addStreamLine(&l, c)
	if t.Rule != nil {
		l.OK("rule", "%s: %s", *t.Rule, t.ruleReason)
	}
	label := "consumers" // only the first of their lines has it
	for _, one := range t.Consumers {
		text, fix := one.line(t.read && t.Table == nil)
		l.Add(finding.OK, label, "", fix, "%s", text)
		label = ""
	}
	for _, f := range t.Findings {
		l.Add(f.Level, "because", f.Code, f.Fix, "%s", f.Text)
	}
	return l
}

// addTableLine appends the line that tells which table has the event's row, and when it was written.
func (t *traced) addTableLine(l *finding.List, c common) {
	switch {
	case t.Table != nil:
		l.OK("table", "in %s%s", *t.Table, t.writtenText())
	case t.read:
		l.OK("table", "no row in %s%s", c.Slot.TableNames(), t.writtenText())
	default:
		l.Unknown("table", "not known")
	}
}

// addStreamLine appends the line that tells where the stream has the event, or why it does not.
func (t *traced) addStreamLine(l *finding.List, c common) {
	switch m := t.Message; {
	case m != nil:
		text := fmt.Sprintf("%s, sequence %d, subject %s", c.Stream, m.Sequence, m.Subject)
		if m.AgeSeconds != nil {
			text += ", stored " + human.ShortSpan(*m.AgeSeconds) + " after its commit"
		}
		l.OK("stream", "%s", text)
	case t.Reason != nil:
		l.OK("stream", "not in %s: %s", c.Stream, *t.Reason)
	default:
		l.Unknown("stream", "not known")
	}
}

// line returns the consumer's line in a trace: its progress, or its dead letter with the commands that show and retry it.
// withoutRow means that the outbox has no row of the event, which may therefore have been rolled back.
func (c tracedConsumer) line(withoutRow bool) (text, fix string) {
	d := c.Dead
	if d == nil {
		return c.Name + ": " + c.text(), c.hint()
	}
	text = fmt.Sprintf("%s: dead since %s, after %s: %s", c.Name, d.FailedAt.Format(time.RFC3339),
		human.Plural(d.Attempts, "attempt", "attempts"), firstLine(d.Reason))
	if c.Retry == "" { // Retry is left empty if one is asked for already
		text += "; a retry is asked for"
	}
	fix = c.showDead + "\n"
	if withoutRow && c.Retry != "" {
		fix += "the outbox has no row: if a failover or a restore has undone the event, do not retry it, " +
			"but discard it with relay inbox discard\n"
	}
	return text, fix + c.Retry
}

// hint says where to look for an event that a consumer has received and not finished. Neither JetStream nor the
// consumer's database knows whether its handler fails or hangs.
func (c tracedConsumer) hint() string {
	unfinished := c.Effect == effects.Waiting || c.Progress == stream.InWork && c.Effect == ""
	if !unfinished {
		return ""
	}
	return "if this lasts, search the log of its service for the aggregate: a handler may be failing or hanging"
}

// headline returns the level and the name of the event's state, which is the name that verify gives it. But the state
// unknown has three names: "unknown" for a row without evidence, "not found" if neither table nor stream has the event,
// and "not known" if the search was incomplete.
func (t *traced) headline() (level finding.Level, name string) {
	switch t.State {
	case balance.Stored.String():
		return finding.OK, kindName(t.State)
	case balance.Pending.String():
		return finding.Warn, kindName(t.State)
	case balance.Unknown.String():
		level = finding.Fail
		name = "not found"
		if !t.read || t.Reason == nil { // the tables were not read, or the search of the stream did not end
			level = finding.Unknown
			name = "not known"
		}
		if t.rowWithoutEvidence() {
			name = kindName(t.State)
		}
		return level, name
	}
	return finding.Fail, kindName(t.State)
}

// kindName returns the name that the text of verify has for a state, or "not found" if it has none.
func kindName(state string) string {
	for _, line := range balanceLines {
		if line.kind.String() == state {
			return line.name
		}
	}
	return "not found"
}

// writtenText returns the clause that tells when the event was written, "" if that is not known.
func (t *traced) writtenText() string {
	if t.CreatedAt == nil {
		return ""
	}
	at := t.CreatedAt.Format(time.RFC3339)
	if time.Until(*t.CreatedAt) > time.Minute { // more than clock skew
		return ", dated " + at + ", in the future (a time without a zone is read as UTC)"
	}
	return ", written " + human.Span(time.Since(*t.CreatedAt)) + " ago, at " + at
}

// rowWithoutEvidence reports whether the event has a row, and its verdict is unknown. A trace has the same state if it
// has found the event nowhere, or could not look.
func (t *traced) rowWithoutEvidence() bool {
	return t.State == balance.Unknown.String() && t.Table != nil && t.Reason != nil
}

// next returns what to type next, "" for nothing.
func (t *traced) next() string {
	switch {
	case t.State == balance.Pending.String() && len(t.Findings) == 0:
		return "relay status  # says why events are pending"
	case t.State == balance.Missing.String():
		return "relay repair  # sends what is missing"
	case t.rowWithoutEvidence():
		return "relay verify  # lists all such events"
	}
	return ""
}

// searchCommand returns the command that takes the id for an aggregate's, "" if a row or a message has the id.
func (t *traced) searchCommand() string {
	if t.Table != nil || t.Message != nil {
		return ""
	}
	separator := " "
	if strings.HasPrefix(t.ID, "-") { // as a word of its own it would count as a flag that the command has already
		separator = "="
	}
	return "relay tail --aggregate" + separator + quote.Shell(t.ID) + " --no-follow  # if this is an aggregate, and no event's id"
}

// text formats the lines of the answer for a terminal: the first, which has the verdict, as a heading, and the others
// each behind its label. It ends with what to type next.
func (t *traced) text(p human.OutputStyle, c common) string {
	var b strings.Builder
	const indent = 13
	colours := map[finding.Level]int{
		finding.OK: human.Green, finding.Unknown: human.Yellow, finding.Warn: human.Yellow, finding.Fail: human.Red,
	}
	for i, line := range t.lines(c) {
		if i == 0 {
			fmt.Fprintf(&b, "%s   %s\n", human.Printable(line.About), p.Paint(colours[line.Level], strings.ToUpper(line.Text)))
			continue
		}
		fmt.Fprintf(&b, "  %-*s%s\n", indent-2, line.About, p.Fit(line.Text, indent))
		for _, fix := range human.Lines(line.Fix) {
			fmt.Fprintf(&b, "%*s  %s\n", indent, "", fix)
		}
	}
	if t.MendSQL != nil {
		b.WriteString("  to correct it, type this in psql, with the right value in place of the wrong column:\n" + *t.MendSQL + "\n")
	} else if next := cmp.Or(t.next(), t.searchCommand()); next != "" {
		b.WriteString(c.next(next))
	}
	return b.String()
}

var progressTexts = map[stream.Progress]string{ //nolint:gochecknoglobals // constant
	stream.Done: "acked", stream.NotDelivered: "not delivered yet",
	stream.InWork:     "in work: delivered, and not known to be acked",
	stream.BeganLater: "never gets it, it began behind it", stream.OtherSubject: "never gets it, its filter has other subjects",
	stream.Unavailable: "unavailable, its servers do not answer",
}

// text returns the consumer's progress for people. It is progressText, but for an event that JetStream shows as acked
// by a consumer with a limit on deliveries: JetStream shows a message that it has given up in the same way. Unless the
// consumer's database has a record of the event, the text then names both possibilities.
func (c tracedConsumer) text() string {
	limit := c.consumer.MaxDeliver()
	if limit == 0 || c.Progress != stream.Done {
		return c.progressText()
	}
	text := "acked, or given up after " + human.Plural(limit, "delivery", "deliveries")
	switch c.Effect {
	case "": // no records were read
		return text
	case noRecord:
		return text + "; the consumer's database has no record of it"
	default:
		return c.progressText()
	}
}

// pageMessages is the largest number of messages that relay reads because somebody asks its page for an event.
const pageMessages = 100_000

// find traces an event for the status page, and returns the lines of the answer, the errors of the search, and the
// command to type next. Anybody may ask there, so it reads at most pageMessages messages, and shows nothing of a row or
// a message but what the page shows anyway.
func (c common) find(ctx context.Context, id string) finding.List {
	t, err := findEvent(ctx, balance.Config{Config: c.Config, Most: pageMessages}, id)
	l := t.lines(c)
	next := t.next()
	command := "relay trace " + quote.Argument(id)
	notFound := t.State == balance.Unknown.String() && t.Reason != nil && t.Table == nil
	switch {
	case t.MendSQL != nil:
		next = command + "  # prints the statement that corrects it"
	case notFound && t.CreatedAt == nil: // without a time to search from, only the newest messages were read
		next = command + " --since 24h  # looks at more messages"
	}
	for _, one := range unjoin(err) {
		if errors.Is(one, balance.ErrMost) || ctx.Err() != nil { // too many messages, or the search's time is up
			next = command + "  # looks further than this page"
			continue
		}
		for _, f := range findingsOf(one) {
			l.Add(finding.Unknown, "because", f.Code, f.Fix, "%s", f.Text)
		}
	}
	next = strings.TrimSpace(t.searchCommand() + "\n" + next)
	if next != "" {
		l.Add(finding.OK, "next", "", next, "")
	}
	return l
}
