// Package finding (which applications import only for [Fix] and to read the findings of a pipeline) has the one type
// for everything that relay finds out about PostgreSQL, NATS and itself. A finding has a code, a level, a text and a
// fix. [github.com/relay/relay/pipeline] runs relay in a Go program.
//
// The package that knows the cause makes the finding: slot and stream judge the state of their servers, without asking
// again. Status, doctor and the page add those that need both servers, or the running relay.
//
// A new finding needs a line in codes.go, a row in docs/runbook.md, and the function that makes it.
package finding

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Level is the severity of a finding.
type Level int

// The levels, from good to bad.
const (
	OK      Level = iota
	Unknown       // relay could not look; the text has the reason
	Warn          // relay works, but somebody should look
	Behind        // relay works, but its lag is larger than the user accepts
	Fail          // relay cannot deliver, or cannot keep a promise
)

var levels = [...]string{"ok", "unknown", "warn", "behind", "fail"} //nolint:gochecknoglobals // constant

// String returns the name of the level.
func (l Level) String() string { return levels[l] }

// MarshalText writes the level into JSON.
func (l Level) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// UnmarshalText reads the level from JSON.
func (l *Level) UnmarshalText(text []byte) error {
	i := slices.Index(levels[:], string(text))
	if i < 0 {
		return fmt.Errorf("%q is no level", text)
	}
	*l = Level(i)
	return nil
}

// Finding is the result of one check.
type Finding struct {
	About string `json:"check"`  // the subject of the check, for example "wal_level"
	Level Level  `json:"status"` // ok, unknown, warn, behind or fail
	Code  Code   `json:"code"`   // for relay explain
	Text  string `json:"text"`   // the evidence or the fault, in one sentence
	Fix   string `json:"fix"`    // commands, SQL or advice, one on each line; empty if there is no fix
}

// List has findings in the order in which a person would correct them.
type List []Finding

// OK adds a finding without a fault.
func (l *List) OK(about, format string, args ...any) { l.Add(OK, about, "", "", format, args...) }

// Unknown adds a check that could not be made.
func (l *List) Unknown(about, format string, args ...any) {
	l.Add(Unknown, about, "", "", format, args...)
}

// Add adds a finding.
func (l *List) Add(level Level, about string, code Code, fix, format string, args ...any) {
	*l = append(*l, Finding{About: about, Level: level, Code: code, Text: fmt.Sprintf(format, args...), Fix: fix})
}

// Has reports whether the list has a finding about a subject.
func (l List) Has(about string) bool {
	return slices.ContainsFunc(l, func(f Finding) bool { return f.About == about })
}

// Worst returns the highest level in the list.
func (l List) Worst() (worst Level) {
	for _, f := range l {
		worst = max(worst, f.Level)
	}
	return worst
}

// From returns the findings of a level or worse.
func (l List) From(level Level) (bad List) {
	for _, f := range l {
		if f.Level >= level {
			bad = append(bad, f)
		}
	}
	return bad
}

// Err returns an *Error with the findings of level Fail, nil if there are none.
func (l List) Err() error {
	failed := l.From(Fail)
	if len(failed) == 0 {
		return nil
	}
	fixes := make([]string, 0, len(failed))
	for _, f := range failed {
		if f.Fix != "" {
			fixes = append(fixes, f.Fix)
		}
	}
	return &Error{Code: failed[0].Code, Err: &UnfitError{Findings: failed}, Fix: strings.Join(fixes, "\n")}
}

// UnfitError means that relay cannot use a slot, a publication, a table or a stream as it is.
type UnfitError struct{ Findings List }

func (e *UnfitError) Error() string {
	texts := make([]string, len(e.Findings))
	for i, f := range e.Findings {
		texts[i] = f.Text
	}
	return strings.Join(texts, "; ")
}

// Error is an error with a code and a fix.
type Error struct {
	Code Code   // empty if there is no code for it
	Err  error  // the cause, for errors.Is and errors.As
	Text string // the text for people; empty: that of Err
	Fix  string // the commands to type, or what to do; empty if there is no fix
}

func (e *Error) Error() string {
	if e.Text != "" {
		return e.Text
	}
	return e.Err.Error()
}

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Err }

// Fix returns the fix of an error, empty if it has none.
func Fix(err error) string {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Fix
	}
	return ""
}

// Attrs returns the attributes of an error for the log: code, reason in one line, and fix.
func Attrs(err error) []any {
	f := Of("", err)
	attrs := []any{"code", f.Code, "reason", f.Text}
	if f.Fix != "" {
		attrs = append(attrs, "fix", f.Fix)
	}
	return attrs
}

// Of returns an error as a finding.
func Of(about string, err error) Finding {
	f := Finding{About: about, Level: Fail, Text: strings.Join(strings.Fields(err.Error()), " "), Fix: Fix(err)}
	if e, ok := errors.AsType[*Error](err); ok {
		f.Code = e.Code
	}
	return f
}
