package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/workflow"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// streamSettings describe a new stream, for stream create and setup.
type streamSettings struct{ replicas, maxAge, maxBytes, duplicateWindow *setting }

func newStreamSettings() streamSettings {
	s := streamSettings{
		replicas:        newSetting("replicas", "", "`number` of replicas of a new stream, 1 to 5; 1 by default"),
		maxAge:          newSetting("max-age", "", "maximum `age` of messages in a new stream, for example 7d; unlimited by default"),
		maxBytes:        newSetting("max-bytes", "", "maximum `size` of a new stream, for example 10GiB; a full stream pauses delivery; unlimited by default"),
		duplicateWindow: newSetting("duplicate-window", "", "`time` for which a new stream deduplicates by message id; 2m by default"),
	}
	for _, one := range s.all() {
		one.reprint = toAnyCommand
	}
	return s
}

func (s streamSettings) all() []*setting {
	return []*setting{s.replicas, s.maxAge, s.maxBytes, s.duplicateWindow}
}

// read returns the options of a new stream. It leaves out name and subject, which the stored set-up may still replace.
func (s streamSettings) read(r *reader) stream.Options {
	opts := stream.Options{
		Replicas: r.number(s.replicas, 1, 5), MaxAge: r.duration(s.maxAge, time.Second),
		DuplicateWindow: r.duration(s.duplicateWindow, 100*time.Millisecond), MaxBytes: r.bytes(s.maxBytes, 1<<10),
	}
	if opts.MaxAge > 0 && opts.DuplicateWindow > opts.MaxAge {
		r.wrong(s.duplicateWindow, opts.DuplicateWindow.String(), "must not be longer than --max-age "+opts.MaxAge.String())
	}
	return opts
}

func (a *app) streamCommand() *cli.Command {
	settings := newStreamSettings()
	return a.family("stream", "manage the JetStream stream",
		a.command("create", "create the stream, unless it exists", groupNATS|groupStream|groupSubject|groupOutput,
			settings.all(), func(given *common) work {
				opts := settings.read(a.reader)
				a.checkPrefix(given.Subject)
				return func(ctx context.Context, c common) error {
					// The stored set-up may have supplied another subject since the first check.
					a.checkPrefix(c.Subject)
					if a.reader.complaints != nil {
						return usage(a.reader.complaints)
					}
					opts.Name, opts.SubjectTemplate = c.Stream, c.Subject.String()
					made, err := c.pipeline().EnsureStream(ctx, opts)
					if err != nil {
						return err
					}
					return cmp.Or(a.printStream(c, made), made.Unfit())
				}
			}),
		a.streamAcceptCommand())
}

// createdStream is the output of stream create. Its keys are stable.
type createdStream struct {
	Stream   string       `json:"stream"`
	Subjects []string     `json:"subjects"`
	Created  bool         `json:"created"`          // false if it existed
	Writer   string       `json:"writer,omitempty"` // the slot of the relay that wrote the newest message
	Diff     []string     `json:"differences"`      // settings in which an existing stream differs from the request
	Warnings finding.List `json:"warnings"`         // the findings of doctor about the stream's settings
}

// checkPrefix complains of a subject that no stream of its own could take.
func (a *app) checkPrefix(subject outbox.Template) {
	template := subject.String()
	if _, err := (stream.Options{SubjectTemplate: template}).Subjects(); errors.Is(err, stream.ErrSubjectPrefix) {
		a.reader.wrong(a.shared.subject, template,
			"a stream needs subjects with a first word of their own, for example outbox."+strings.TrimLeft(template, "."))
	}
}

// printStream prints the result of stream create, which is also a step of relay setup. For an existing stream that
// differs from the request, stream create prints no text: its error names the differences.
func (a *app) printStream(c common, made workflow.Stream) error {
	if c.json {
		return human.PrintJSON(a.stdout, createdStream{
			Stream: made.State.Name, Subjects: made.State.Subjects, Created: made.Created, Writer: newestWriter(made),
			Diff: append([]string{}, made.Differences...), Warnings: append(finding.List{}, made.Warnings...),
		})
	}
	if len(made.Differences) > 0 && !c.setup {
		return nil
	}
	return a.print(streamText(c, made))
}

// newestWriter returns the origin of the stream's newest message if a relay wrote it, and otherwise "".
func newestWriter(made workflow.Stream) string {
	if made.Newest == nil || !made.Newest.FromRelay() {
		return ""
	}
	return made.Newest.Origin.String()
}

// streamText describes the stream that was created or found, with its differences from the request and its warnings.
func streamText(c common, made workflow.Stream) string {
	what := "exists and fits"
	if made.Created {
		what = "created"
	} else if len(made.Differences) > 0 {
		what = "exists"
	}
	text := fmt.Sprintf("stream %s %s: %s\n", made.State.Name, what, describeStream(made.State))
	for _, d := range made.Differences {
		text += "  left as it is: " + d + "\n"
	}
	for _, f := range made.Warnings {
		text += "  warning: " + f.Text + "\n"
		for line := range strings.Lines(f.Fix) {
			text += "    " + strings.TrimSpace(line) + "\n"
		}
	}
	if writer := newestWriter(made); writer != "" && !made.Newest.Of(c.Slot.Slot) {
		text += fmt.Sprintf("  the relay of slot %s wrote its newest message; if yours is another, %s\n", writer, stream.OwnStream)
	}
	if made.Created {
		text += c.next("relay setup  # or, if there was such a stream before, relay repair before any relay runs: it sends the events again")
	}
	return text
}

func describeStream(s stream.State) string {
	parts := []string{
		"subjects " + strings.Join(s.Subjects, ", "), s.Storage, human.Plural(s.Replicas, "replica", "replicas"),
		"duplicate window " + human.Span(s.DuplicateWindow),
	}
	if s.MaxAge > 0 {
		parts = append(parts, "messages are kept for "+human.Span(s.MaxAge))
	}
	if s.MaxBytes > 0 {
		parts = append(parts, "at most "+human.Size(s.MaxBytes))
	}
	return strings.Join(append(parts, s.Mode()), "; ")
}
