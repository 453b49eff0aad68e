package monitor

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
)

// maxFailures is the number of kinds of failures that the page shows.
const maxFailures = 8

// Failure is one kind of failure with its last log entry.
type Failure struct {
	Level    string    `json:"level"`   // warn or error
	Message  string    `json:"message"` // the log message
	Code     *string   `json:"code"`    // for relay explain
	Reason   *string   `json:"reason"`  // the cause of the last occurrence
	Fix      *string   `json:"advice"`  // the fix
	Runbook  *string   `json:"runbook"` // the section of docs/runbook.md
	First    time.Time `json:"first_at"`
	Last     time.Time `json:"last_at"`
	Times    int       `json:"times"`    // occurrences with this code and fix, from first_at to last_at
	Resolved bool      `json:"resolved"` // relay has seen since that the fault is over; false also if it cannot tell
}

// kind identifies a kind of failure. It does not contain the reason, in which a port or a time can differ each time.
func (f *Failure) kind() [2]string {
	return [2]string{human.ValueOr(f.Code, ""), human.ValueOr(f.Fix, "")}
}

// failures remembers what was logged as a warning or an error, the newest kind first. It is safe for concurrent use.
type failures struct {
	mu  sync.Mutex
	all []Failure
}

// add remembers a logged warning or error in the list of recent failures, which has the newest first. Records with the
// same code and fix are of one kind and share an entry, which counts them and keeps the time of the first. Beyond
// maxFailures, the kind that has been quiet longest is dropped.
func (f *failures) add(r slog.Record) {
	next := failureOf(r)
	f.mu.Lock()
	defer f.mu.Unlock()
	same := slices.IndexFunc(f.all, func(old Failure) bool { return old.kind() == next.kind() })
	if same >= 0 {
		next.First = f.all[same].First
		next.Times = f.all[same].Times + 1
		f.all = slices.Delete(f.all, same, same+1)
	}
	f.all = slices.Insert(f.all, 0, next)
	f.all = f.all[:min(len(f.all), maxFailures)]
}

// failureOf returns a logged warning or error as a failure that has occurred once.
func failureOf(r slog.Record) Failure {
	f := Failure{Level: "warn", Message: r.Message, First: r.Time, Last: r.Time, Times: 1}
	if r.Level >= slog.LevelError {
		f.Level = "error"
	}
	event := "" // stands in for a missing reason
	r.Attrs(func(a slog.Attr) bool {
		text := a.Value.Resolve().String()
		if text == "" {
			return true
		}
		switch a.Key {
		case "code":
			f.Code = &text
			f.Runbook = new(finding.Code(text).Section())
		case "reason":
			text = human.OneLine(text)
			f.Reason = &text
		case "fix":
			f.Fix = &text
		case "event_id":
			event = "event " + text
		}
		return true
	})
	if f.Reason == nil {
		f.Reason = human.OrNil(event)
	}
	return f
}

// markResolved marks the failures that an overview shows to be over. A mark stays until the fault is logged or found
// again, because a later overview can lack the evidence: a relay that has given up the slot has no audit.
func (f *failures) markResolved(seen overview) {
	present := append(seen.Faults(), seen.danger.Finding)
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, one := range f.all {
		code := finding.Code(human.ValueOr(one.Code, ""))
		foundAgain := slices.ContainsFunc(present, func(fault finding.Finding) bool { return fault.Code == code })
		staysResolved := one.Resolved && !foundAgain
		f.all[i].Resolved = staysResolved || seen.resolves(code, one.Last)
	}
}

func (f *failures) list() []Failure {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]Failure{}, f.all...)
}

// lastError returns the last failure that needs a human, nil if there was none.
func lastError(all []Failure) *Failure {
	for _, one := range all {
		if one.Level == "error" {
			return &one
		}
	}
	return nil
}

// watch returns a logger that writes as log does and remembers its warnings and errors.
func (f *failures) watch(log *slog.Logger) *slog.Logger {
	return slog.New(&failureHandler{Handler: log.Handler(), failures: f})
}

// failureHandler wraps a log's handler, and adds each warning and error to failures.
type failureHandler struct {
	slog.Handler
	failures *failures
}

// Enabled lets warnings through to Handle even if they are not written.
func (h *failureHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn || h.Handler.Enabled(ctx, level)
}

// Handle remembers warnings and errors, and passes on every record.
func (h *failureHandler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelWarn {
		h.failures.add(r)
	}
	if !h.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

// WithAttrs returns a handler that remembers, too.
func (h *failureHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &failureHandler{Handler: h.Handler.WithAttrs(attrs), failures: h.failures}
}

// WithGroup returns a handler that remembers, too.
func (h *failureHandler) WithGroup(name string) slog.Handler {
	return &failureHandler{Handler: h.Handler.WithGroup(name), failures: h.failures}
}
