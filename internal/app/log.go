package app

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/relay/relay/internal/text/human"
)

// The formats of the log.
const (
	logPeople = "people"
	logText   = "text"
	logJSON   = "json"
)

// newLogger returns a logger in the given format. It adds the runbook's section to warnings and errors that have a
// code. Except in JSON, a warning whose fix was logged lately has neither that fix nor the section. complete adds the
// invocation's flags to the relay commands in a fix.
func newLogger(w io.Writer, style human.OutputStyle, level, format string, complete func(string) string) *slog.Logger {
	var l slog.Level
	if err := l.UnmarshalText([]byte(level)); err != nil {
		l = slog.LevelInfo // the reader has a complaint about this level, which app.command reports
	}
	opts := &slog.HandlerOptions{Level: l}
	h := runbookHandler{complete: complete, said: &advice{}}
	switch format {
	case logJSON:
		opts.ReplaceAttr = readable
		h.Handler = deprecatedKeys{slog.NewJSONHandler(w, opts)}
		h.said = nil // no repeated fix is left out, because a program may look at any line alone
	case logPeople:
		h.Handler = newPeopleHandler(w, style, l)
	default:
		h.Handler = slog.NewTextHandler(w, opts)
	}
	return slog.New(h)
}

// readable writes a value as the text format does: a duration as 1.5s, an LSN as 0/1A2B3C8, not as bare numbers.
func readable(_ []string, a slog.Attr) slog.Attr {
	if v, is := a.Value.Any().(fmt.Stringer); is && a.Value.Kind() != slog.KindTime {
		a.Value = slog.StringValue(v.String())
	}
	return a
}

// peopleHandler writes the log for people: the time of day, the level, the message with its reason and what else
// matters, and what helps below it.
type peopleHandler struct {
	slog.Handler // writes the other attributes into rest
	*peopleLog
}

// peopleLog is what a peopleHandler shares with those that WithAttrs and WithGroup derive from it.
type peopleLog struct {
	out   io.Writer
	style human.OutputStyle
	mu    sync.Mutex   // guards rest and out
	rest  bytes.Buffer // the other attributes of the present record, as key=value
}

// newPeopleHandler returns the handler of the log format for people. It leaves the formatting of attributes to a
// TextHandler, which writes into log.rest. That TextHandler omits time, level and message, which Handle writes itself,
// and the technical attributes unless the level is debug.
func newPeopleHandler(w io.Writer, style human.OutputStyle, level slog.Level) peopleHandler {
	log := &peopleLog{out: w, style: style}
	hidden := []string{slog.TimeKey, slog.LevelKey, slog.MessageKey}
	if level > slog.LevelDebug {
		hidden = append(hidden, "code", "confirmed_lsn", "position", "walsender_pid", "attempt", "backoff", "waiting_since")
	}
	return peopleHandler{slog.NewTextHandler(&log.rest, &slog.HandlerOptions{
		Level: level, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if slices.Contains(hidden, a.Key) {
				return slog.Attr{}
			}
			return a
		},
	}), log}
}

// Handle writes a record: the reason joins the message, the other attributes follow it, and the fix and the reference
// to the runbook go on the lines below.
func (h peopleHandler) Handle(ctx context.Context, r slog.Record) error {
	text, below, others := splitRecord(r)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.rest.Reset()
	if err := h.Handler.Handle(ctx, others); err != nil { // formats them into h.rest
		return err
	}
	var b strings.Builder
	line := r.Time.Format("15:04:05 ") + h.paintLevel(r.Level) + " " + text + "  " + strings.TrimSpace(h.rest.String())
	const indent = len("15:04:05 ERROR ")
	b.WriteString(h.style.Hang(strings.TrimRight(line, " "), indent) + "\n")
	printFix(&b, h.style, below, indent)
	_, err := io.WriteString(h.out, b.String())
	return err
}

// splitRecord divides a record into its message with the reason, the lines with the fix and the reference to the
// runbook, and a record with the other attributes.
func splitRecord(r slog.Record) (text, below string, others slog.Record) {
	text = human.Printable(r.Message)
	others = slog.NewRecord(r.Time, r.Level, "", 0)
	for a := range r.Attrs {
		switch value := a.Value.Resolve().String(); a.Key {
		case "reason":
			text += ": " + human.OneLine(value)
		case "fix":
			below += value + "\n"
		case "runbook":
			below += seeRunbook(string(codeOf(r))) + "\n"
		default:
			others.AddAttrs(a)
		}
	}
	return text, below, others
}

// paintLevel returns the name of a level, padded to five columns, and in colour for a warning or an error.
func (h peopleHandler) paintLevel(level slog.Level) string {
	name := fmt.Sprintf("%-5s", level)
	switch {
	case level >= slog.LevelError:
		return h.style.Paint(human.Red, name)
	case level >= slog.LevelWarn:
		return h.style.Paint(human.Yellow, name)
	}
	return name
}

// WithAttrs returns a handler that adds attributes.
func (h peopleHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return peopleHandler{h.Handler.WithAttrs(attrs), h.peopleLog}
}

// WithGroup returns a handler with a group.
func (h peopleHandler) WithGroup(name string) slog.Handler {
	return peopleHandler{h.Handler.WithGroup(name), h.peopleLog}
}
