package inbox

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"
)

// While a dependency is down, thousands of attempts fail alike. So the log gets the first lines of each kind, and then
// one a minute: the latest, with the number of lines that it stands for. The lines in between have the level DEBUG.
const (
	firstLines   = 3
	summaryEvery = time.Minute
)

// pace says how many lines of a kind are logged at first, and how often a summary follows.
type pace struct {
	firstLines   int
	summaryEvery time.Duration
}

// lineKind identifies the lines that one summary can stand for.
type lineKind struct {
	message string
	cause   string // keeps apart the lines that have one message and call for different actions
	pace    pace
}

// lineRun counts the lines of one kind. It begins with the first line, and ends after a period without an omitted one.
type lineRun struct {
	logged  int // at their own level
	omitted int // since the last summary
	latest  omittedLine
	timer   *time.Timer
}

// omittedLine is a line that may be logged later, as a summary.
type omittedLine struct {
	record  slog.Record
	eventID string // "" if the line is not about an event
	log     func(slog.Record)
}

// repeats sums up repeated lines of the log. Its zero value is ready, and it is safe for concurrent use.
type repeats struct {
	// writing is held while a summary is logged, so that none follows flush. mu is not held for the summary of a period,
	// because each finished event needs it, and the application's log may block.
	writing sync.Mutex

	mu   sync.Mutex
	runs map[lineKind]*lineRun
}

// of returns a logger whose repeated lines are summed up.
func (r *repeats) of(log *slog.Logger, cause string) *slog.Logger { return r.ofEvent(log, cause, "") }

// ofEvent is of for the lines about one event; see finish.
func (r *repeats) ofEvent(log *slog.Logger, cause, eventID string) *slog.Logger {
	return slog.New(repeatHandler{
		Handler: log.Handler(), repeats: r, cause: cause, eventID: eventID, pace: pace{firstLines, summaryEvery},
	})
}

// finish notes that an event is processed or dead. An outstanding summary that names the event then says so, instead of
// announcing another attempt.
func (r *repeats) finish(eventID string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, run := range r.runs {
		line := &run.latest
		if line.eventID == "" || line.eventID != eventID {
			continue
		}
		if failure, retries := strings.CutSuffix(line.record.Message, ", trying again"); retries {
			line.record.Message = failure + "; this event is finished by now"
		}
	}
}

// hourly returns a logger for a line that may be normal for a service. The log gets it once, and then one summary an
// hour.
func (r *repeats) hourly(log *slog.Logger) *slog.Logger {
	return slog.New(repeatHandler{Handler: log.Handler(), repeats: r, pace: pace{firstLines: 1, summaryEvery: time.Hour}})
}

// omits counts a line, and reports whether to omit it, as it does after the first few of a kind. The latest omitted
// line is logged at the end of the period, with the number of omitted lines.
func (r *repeats) omits(kind lineKind, line omittedLine) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	run := r.runs[kind]
	if run == nil {
		run = &lineRun{timer: time.AfterFunc(kind.pace.summaryEvery, func() { r.endPeriod(kind) })}
		if r.runs == nil {
			r.runs = map[lineKind]*lineRun{}
		}
		r.runs[kind] = run
	}
	if run.logged < kind.pace.firstLines {
		run.logged++
		return false
	}
	run.omitted++
	run.latest = line
	return true
}

// endPeriod logs the summary of a kind's omitted lines.
func (r *repeats) endPeriod(kind lineKind) {
	r.writing.Lock()
	defer r.writing.Unlock()
	if summary, due := r.nextPeriod(kind); due {
		summary.log(summary.record)
	}
}

// nextPeriod returns the summary of the period that ends, and begins another. If no line was omitted, it forgets the
// kind instead, so that its next lines are logged at their own level again.
func (r *repeats) nextPeriod(kind lineKind) (summary omittedLine, due bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	run := r.runs[kind]
	if run == nil || run.omitted == 0 {
		delete(r.runs, kind)
		return omittedLine{}, false
	}
	run.timer.Reset(kind.pace.summaryEvery)
	return run.sumUp(), true
}

// flush logs the summaries that are outstanding, and stops the timers.
func (r *repeats) flush() {
	r.writing.Lock()
	defer r.writing.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, run := range r.runs {
		run.timer.Stop()
		if run.omitted > 0 {
			summary := run.sumUp()
			summary.log(summary.record)
		}
	}
	clear(r.runs)
}

// sumUp returns the latest omitted line with the number of omitted lines, and begins that count again.
func (run *lineRun) sumUp() omittedLine {
	summary := run.latest
	summary.record.AddAttrs(slog.Int("times", run.omitted))
	run.omitted = 0
	return summary
}

// repeatHandler passes lines on, and lowers the level of those that its repeats omit.
type repeatHandler struct {
	slog.Handler
	repeats *repeats
	cause   string
	eventID string
	pace    pace
}

// Handle passes a line on, at the level DEBUG if it repeats too often. Such a line may be logged once more later, at
// its own level, as the summary of the repetitions.
func (h repeatHandler) Handle(ctx context.Context, line slog.Record) error {
	log := func(summary slog.Record) {
		_ = h.Handler.Handle(ctx, summary) // slog.Logger ignores this error, too
	}
	if h.repeats.omits(lineKind{line.Message, h.cause, h.pace}, omittedLine{line.Clone(), h.eventID, log}) {
		line.Level = slog.LevelDebug
	}
	if !h.Enabled(ctx, line.Level) {
		return nil
	}
	return h.Handler.Handle(ctx, line)
}

func (h repeatHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.Handler = h.Handler.WithAttrs(attrs)
	return h
}

func (h repeatHandler) WithGroup(name string) slog.Handler {
	h.Handler = h.Handler.WithGroup(name)
	return h
}
