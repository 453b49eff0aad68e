package app

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/relay/relay/finding"
)

// runbookPage has a section for each code.
const runbookPage = "docs/runbook.md"

// seeRunbook refers a person to the runbook's entry for a code or a section. The binary may have come without the page.
func seeRunbook(topic string) string { return "see: relay explain " + topic }

// runbookHandler adds the section of the runbook to each warning and error that has a code, and completes the commands
// in its fix.
type runbookHandler struct {
	slog.Handler
	complete func(fix string) string
	said     *advice // nil: every fix is written
}

// Handle passes a record on, with advice if it is a warning or an error that has a code.
func (h runbookHandler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level < slog.LevelWarn {
		return h.Handler.Handle(ctx, r)
	}
	if code := codeOf(r); code != "" {
		r = h.withAdvice(r, code)
	}
	return h.Handler.Handle(ctx, r)
}

// withAdvice returns a copy of the record with its fix completed and the runbook's section added. A warning whose fix
// the log has had lately gets neither the fix nor the section.
func (h runbookHandler) withAdvice(r slog.Record, code finding.Code) slog.Record {
	advised := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	due := true
	for a := range r.Attrs {
		if a.Key == "fix" {
			fix := a.Value.String()
			due = r.Level >= slog.LevelError || h.said.due(fix, r.Time)
			if !due {
				continue
			}
			a.Value = slog.StringValue(h.complete(fix))
		}
		advised.AddAttrs(a)
	}
	if due {
		advised.AddAttrs(slog.String("runbook", runbookPage+"#"+code.Section()))
	}
	return advised
}

// advice knows which fixes the log has had lately, so that a relay which tries again and again does not repeat them
// each time. It is safe for concurrent use.
type advice struct {
	mu   sync.Mutex
	said map[string]said // by the text of the fix; due removes those that have not come up for a minute
}

type said struct {
	times int // how often the fix has come up, whether it was written or not
	last  time.Time
}

// due counts an occurrence of a fix, and reports whether the log should print it: the first time, and then each tenth
// time. The count starts again once the fix has not come up for a minute. With a nil advice every fix is due.
func (a *advice) due(fix string, now time.Time) bool {
	const often, lately = 10, time.Minute
	if a == nil {
		return true
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.said, func(_ string, s said) bool { return now.Sub(s.last) > lately })
	if a.said == nil {
		a.said = map[string]said{}
	}
	times := a.said[fix].times
	a.said[fix] = said{times + 1, now}
	return times%often == 0
}

func codeOf(r slog.Record) (code finding.Code) {
	r.Attrs(func(a slog.Attr) bool {
		if a.Key == "code" {
			code = finding.Code(a.Value.String())
		}
		return code == ""
	})
	return code
}

// WithAttrs returns a handler that adds the sections, too.
func (h runbookHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return runbookHandler{h.Handler.WithAttrs(attrs), h.complete, h.said}
}

// WithGroup returns a handler that adds the sections, too.
func (h runbookHandler) WithGroup(name string) slog.Handler {
	return runbookHandler{h.Handler.WithGroup(name), h.complete, h.said}
}
