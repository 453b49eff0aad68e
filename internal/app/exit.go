package app

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strings"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
)

// Exit codes. They are part of the program's interface, and their comments are its reference.
const (
	exitOK      = 0 // success; `run`: stopped by a signal, with a warning if it left pending events to the next relay
	exitFailed  = 1 // an error, an unreachable server or a second signal; `verify`, `trace`: events are pending
	exitUsage   = 2 // invalid usage or configuration; also a crash of process 1 in a container, which elsewhere ends by `SIGABRT` (134)
	exitVerdict = 3 // `status`, `doctor`: a check failed; `verify`, `repair`: not balanced; `trace`: not in the stream
	exitPoison  = 4 // `run`: halted at a poison event
	exitSlot    = 5 // `run`: the slot is invalidated, missing or otherwise unusable
	exitTable   = 6 // `run`: the table or the publication is unusable
)

// exitError is an error with its exit code. Any other error exits 1.
type exitError struct {
	code int
	err  error // nil: the answer or the log contains it already
}

func (e *exitError) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit code %d", e.code)
	}
	return e.err.Error()
}

func (e *exitError) Unwrap() error { return e.err }

// usage joins all complaints into one error with exit code 2; nil if there are none.
func usage(complaints []complaint) error {
	if len(complaints) == 0 {
		return nil
	}
	errs := make([]error, len(complaints))
	for i, c := range complaints {
		errs[i] = &finding.Error{Err: c, Fix: c.try}
	}
	return &exitError{code: exitUsage, err: errors.Join(errs...)}
}

// report prints an error for the operator, each of its findings with its fix, and returns its exit code. complete adds
// the invocation's flags to the relay commands in a fix.
func report(w io.Writer, p human.OutputStyle, err error, complete func(string) string) int {
	if err == nil {
		return exitOK
	}
	code := exitFailed
	if e, is := errors.AsType[*exitError](err); is {
		code = e.code
		err = e.err
	}
	if err == nil { // an exitError without a cause: the answer or the log has told it already
		return code
	}
	findings := findingsOf(err)
	fixes := human.Fixes{Complete: complete}
	for i := range findings {
		findings[i].Fix = fixes.Of(findings[i].Fix)
	}
	for i, f := range findings {
		_, _ = fmt.Fprintln(w, p.Hang("relay: "+human.OneLine(f.Text), len("relay: ")))
		if i+1 == len(findings) || findings[i+1].Fix != f.Fix { // the same fix twice in a row is printed once
			printFix(w, p, f.Fix, 2)
		}
	}
	if code >= exitPoison { // the codes with which relay run halts
		topic := cmp.Or(string(findings[0].Code), fmt.Sprint("exit-", code))
		_, _ = fmt.Fprintln(w, "  "+seeRunbook(topic))
	}
	return code
}

// findingsOf splits an error into findings, each with its own fix.
func findingsOf(err error) (all finding.List) {
	for _, one := range unjoin(err) {
		if unfit, is := errors.AsType[*finding.UnfitError](one); is {
			all = append(all, unfit.Findings...)
			continue
		}
		all = append(all, finding.Finding{Code: finding.Of("", one).Code, Text: one.Error(), Fix: finding.Fix(one)})
	}
	return all
}

// printFix writes the lines of a fix behind an indent, and marks those to type.
func printFix(w io.Writer, p human.OutputStyle, fix string, indent int) {
	for _, line := range human.Lines(fix) {
		mark := ""
		switch {
		case human.IsSQL(line):
			mark = "in psql: "
		case human.Typed(line):
			mark = "try: "
		}
		_, _ = fmt.Fprintln(w, p.Flow(strings.Repeat(" ", indent)+mark+line))
	}
}

// unjoin returns the members of an errors.Join of any depth, in order; none for nil. An error that wraps several others
// in its own sentence stays one error.
func unjoin(err error) []error {
	if err == nil {
		return nil
	}
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok || reflect.TypeOf(err) != reflect.TypeOf(errors.Join(io.EOF, io.EOF)) { // Join's type is not exported
		return []error{err}
	}
	var all []error
	for _, e := range joined.Unwrap() {
		all = append(all, unjoin(e)...)
	}
	return all
}
